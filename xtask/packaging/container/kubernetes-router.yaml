# A subnet router to the Services of a cluster, for TCP and UDP. It needs no privilege. See docs/guide/image.md.
#
#     kubectl create secret generic hopmesh-router --from-file=invite
#     kubectl apply --filename kubernetes-router.yaml
#     kubectl exec deployment/hopmesh-router -- hopmesh route advertise 10.96.0.0/12
#     sudo hopmesh route approve cluster 10.96.0.0/12      # on an admin's machine
#
# Use the range of your cluster, which `kubectl get servicecidrs` shows.

apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: hopmesh-router
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 100Mi
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: hopmesh-router
spec:
  # The volume holds the identity of one node, which must not run twice.
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app: hopmesh-router
  template:
    metadata:
      labels:
        app: hopmesh-router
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
                secretKeyRef: { name: hopmesh-router, key: invite, optional: true }
            - { name: HOPMESH_NODE_NAME, value: cluster }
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
      volumes:
        - name: state
          persistentVolumeClaim:
            claimName: hopmesh-router
