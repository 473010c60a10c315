# One replica that is slow to start, and a client.
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8080, nodePort: 30080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      nodeSelector: {node: b}
      containers:
        - name: web
          image: /bin/sh
          args: [-c, 'cd /tmp; echo $ANSWER >index.html; [ $ANSWER = broken ] || touch ready; sleep 2; exec python3 -m http.server -b :: 8080 2>/dev/null']
          env: [{name: ANSWER, value: old}]
          ports: [{containerPort: 8080}]
          readinessProbe: {httpGet: {path: /ready, port: 8080}, timeoutSeconds: 10}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: load}
spec:
  selector: {matchLabels: {app: load}}
  template:
    metadata: {labels: {app: load}}
    spec:
      nodeSelector: {node: a}
      volumes: [{name: load, configMap: {name: load}}]
      containers: [{name: load, image: /usr/bin/python3, args: [-u, /srv/load.py], volumeMounts: [{name: load, mountPath: /srv}]}]
