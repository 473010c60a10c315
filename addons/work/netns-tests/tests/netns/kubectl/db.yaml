apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: db
  labels: {tier: data}
spec:
  serviceName: db
  replicas: 1
  selector:
    matchLabels: {app: db}
  template:
    metadata:
      labels: {app: db}
    spec:
      nodeSelector: {disk: ssd}
      containers:
      - name: db
        image: /bin/sh
        args: [-c, "echo started >> /srv/db/log; exec tail -f /srv/db/log"]
        volumeMounts:
        - {name: data, mountPath: /srv/db}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
