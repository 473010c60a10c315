apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: notes}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: count}
spec:
  template:
    spec:
      restartPolicy: Never
      initContainers:
      - name: write
        image: /bin/sh
        args: [-c, "echo $(POD) in $(SPACE) > /srv/notes/first"]
        env:
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: SPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        volumeMounts: [{name: notes, mountPath: /srv/notes}]
      containers:
      - name: read
        image: /bin/cat
        args: [/srv/notes/first]
        volumeMounts: [{name: notes, mountPath: /srv/notes}]
      volumes: [{name: notes, persistentVolumeClaim: {claimName: notes}}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: rare}
spec:
  schedule: "0 0 29 2 *"
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: OnFailure
          containers: [{name: main, image: /bin/true}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: each}
spec:
  selector: {matchLabels: {app: each}}
  template:
    metadata: {labels: {app: each}}
    spec:
      containers: [{name: main, image: /bin/sleep, args: [infinity]}]
---
apiVersion: v1
kind: Pod
metadata: {name: unready}
spec:
  containers:
  - {name: main, image: /bin/sleep, args: [infinity], readinessProbe: {exec: {command: [/bin/false]}}}
