apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 2
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      containers:
      - name: web
        image: /usr/bin/python3
        imagePullPolicy: Always
        args: [-m, http.server, --bind, "::", --directory, /srv/site, "8080"]
        ports:
        - {name: http, containerPort: 8080}
        readinessProbe:
          httpGet: {path: /, port: http}
        env:
        - {name: COLOUR, value: blue}
        - name: PASSWORD
          valueFrom:
            secretKeyRef: {name: login, key: password}
        resources:
          limits: {memory: 128Mi}
        volumeMounts:
        - {name: site, mountPath: /srv/site}
      volumes:
      - name: site
        configMap: {name: site}
---
apiVersion: v1
kind: Service
metadata:
  name: front
spec:
  selector: {app: web}
  ports:
  - {port: 80, targetPort: 8080}
