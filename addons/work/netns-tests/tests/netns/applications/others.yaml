# A StatefulSet whose pods find each other, a CronJob, a DaemonSet, and a job that never ends.
apiVersion: v1
kind: Service
metadata: {name: ring}
spec: {clusterIP: None, selector: {app: ring}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: ring}
spec:
  serviceName: ring
  replicas: 2
  selector: {matchLabels: {app: ring}}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
  template:
    metadata: {labels: {app: ring}}
    spec:
      imagePullSecrets: [{name: login}]
      terminationGracePeriodSeconds: 1
      containers:
        - name: ring
          image: localhost:5000/box
          env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
          volumeMounts: [{name: data, mountPath: /data}]
          args:
            - sh
            - -c
            - |
              echo $(POD) >/data/index.html; httpd -h /data
              for peer in ring-0.ring ring-1.ring; do
                until answer=`wget -qO- $peer`; do sleep 1; done
                echo $peer says $answer
              done
              sleep 1d
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report}
spec:
  schedule: '* * * * *'
  timeZone: Europe/Berlin
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        spec:
          imagePullSecrets: [{name: login}]
          restartPolicy: OnFailure
          containers: [{name: report, image: 'localhost:5000/redis:7', command: [redis-cli, -h, cache, ping]}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}}
    spec: {containers: [{name: agent, image: /bin/sleep, args: [1d]}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: doomed}
spec:
  activeDeadlineSeconds: 5
  template:
    spec: {restartPolicy: Never, containers: [{name: doomed, image: /bin/sleep, args: [1d]}]}
