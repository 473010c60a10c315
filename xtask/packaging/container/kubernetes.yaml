# A web server that the members of a network reach as http://web:8080, with Hopmesh as a sidecar that needs no privilege.
# See docs/guide/image.md.
#
#     kubectl create secret generic hopmesh --from-file=invite
#     kubectl apply --filename kubernetes.yaml

apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: web-hopmesh
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 100Mi
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  # The volume holds the identity of one node, which must not run twice.
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app: web
  template:
    metadata:
      labels:
        app: web
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        # The node refuses keys that its group can read.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: hopmesh
          image: localhost/hopmesh
          imagePullPolicy: Never
          env:
            - name: HOPMESH_INVITE
              valueFrom:
                # Needed only at the first start.
                secretKeyRef: { name: hopmesh, key: invite, optional: true }
            - { name: HOPMESH_NODE_NAME, value: pod }
            - { name: HOPMESH_SERVICE, value: '[{ name = "web", port = 8080 }]' }
            # The pod's other containers may run as other users.
            - { name: HOPMESH_PROXY_ALLOW, value: everyone }
          readinessProbe:
            exec:
              command: [hopmesh, status, --check]
            timeoutSeconds: 5
          volumeMounts:
            - { name: state, mountPath: /var/lib/hopmesh }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]

        # Replace this with your program. It reaches the mesh through the node's proxy.
        - name: web
          image: docker.io/library/busybox:1.37
          command: [sh, -c, "echo hello >/tmp/index.html; exec httpd -f -p 8080 -h /tmp"]
          env:
            - { name: http_proxy, value: "http://127.0.0.1:1080" }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
      volumes:
        - name: state
          persistentVolumeClaim:
            claimName: web-hopmesh
