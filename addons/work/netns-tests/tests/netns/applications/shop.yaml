# A web front with Redis and PostgreSQL. A job creates the table.
apiVersion: v1
kind: ServiceAccount
metadata: {name: shop}
imagePullSecrets: [{name: login}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {PGHOST: db, PGUSER: postgres, CACHE: cache, BIN: /usr/lib/postgresql/15/bin}
---
apiVersion: v1
kind: Secret
metadata: {name: password}
stringData: {PGPASSWORD: sesame}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: scripts}
data:
  order: |
    #!/bin/sh -e
    printf 'Content-Type: text/plain\n\n'
    visits=$(redis-cli -u "$REDIS_URL" incr visits)
    orders=$("$BIN/psql" -qAt -c 'insert into orders default values' -c 'select count(*) from orders')
    echo "visits $visits, orders $orders"
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: orders}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {selector: {app: postgres}, ports: [{port: 5432, targetPort: sql}]}
---
apiVersion: v1
kind: Service
metadata: {name: cache}
spec: {selector: {app: redis}, ports: [{port: 6379}]}
---
apiVersion: v1
kind: Service
metadata: {name: front}
spec: {type: NodePort, selector: {app: front}, ports: [{port: 80, targetPort: http, nodePort: 30080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: postgres}
spec:
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      serviceAccountName: shop
      securityContext: {runAsUser: 70, runAsGroup: 70, fsGroup: 70, runAsNonRoot: true}
      volumes: [{name: data, persistentVolumeClaim: {claimName: orders}}]
      initContainers:
        - name: create
          image: localhost:5000/postgres:15
          command: [sh, -ec]
          args:
            - >-
              [ ! -e /data/db ] || exit 0; echo "$PGPASSWORD" >/tmp/password;
              $(BIN)/initdb --no-sync --no-locale --pwfile /tmp/password /data/db;
              echo 'host all all all scram-sha-256' >>/data/db/pg_hba.conf
          envFrom: [{configMapRef: {name: settings}}, {secretRef: {name: password}}]
          volumeMounts: [{name: data, mountPath: /data}]
      containers:
        - name: postgres
          image: localhost:5000/postgres:15
          args: [-D, /data/db, -h, '*', -k, /tmp]
          ports: [{name: sql, containerPort: 5432}]
          volumeMounts: [{name: data, mountPath: /data}]
          resources: {requests: {memory: 8Mi}}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          readinessProbe: {exec: {command: [/usr/lib/postgresql/15/bin/pg_isready, -h, /tmp]}, timeoutSeconds: 10}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: redis}
spec:
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      serviceAccountName: shop
      containers:
        - name: redis
          image: localhost:5000/redis:7
          args: [--protected-mode, 'no', --save, '']
          ports: [{containerPort: 6379}]
          securityContext: {readOnlyRootFilesystem: true}
          startupProbe: {tcpSocket: {port: 6379}, periodSeconds: 1, failureThreshold: 100}
          livenessProbe: {tcpSocket: {port: 6379}, timeoutSeconds: 10}
---
apiVersion: batch/v1
kind: Job
metadata: {name: schema}
spec:
  ttlSecondsAfterFinished: 1
  template:
    spec:
      serviceAccountName: shop
      restartPolicy: Never
      containers:
        - name: schema
          image: localhost:5000/front:1
          args: [sh, -c, 'until $(BIN)/psql -c "create table orders ()"; do sleep 1; done']
          envFrom: [{configMapRef: {name: settings}}, {secretRef: {name: password}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: front}
spec:
  selector: {matchLabels: {app: front}}
  template:
    metadata: {labels: {app: front}}
    spec:
      serviceAccountName: shop
      terminationGracePeriodSeconds: 1
      volumes: [{name: scripts, configMap: {name: scripts, defaultMode: 0755}}]
      containers:
        - name: front
          image: localhost:5000/front:1
          args: [httpd, -f, -p, '8080', -h, /www]
          envFrom: [{configMapRef: {name: settings}}, {secretRef: {name: password}}]
          env: [{name: REDIS_URL, value: 'redis://$(CACHE):6379'}]
          ports: [{name: http, containerPort: 8080}]
          volumeMounts: [{name: scripts, mountPath: /www/cgi-bin}]
          readinessProbe: {httpGet: {path: /version, port: http}, timeoutSeconds: 10}
