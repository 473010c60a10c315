apiVersion: v1
kind: Pod
metadata: {name: reader}
spec: {serviceAccountName: reader, containers: [{name: main, image: /bin/sleep, args: [1d]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: closed}
spec: {automountServiceAccountToken: false, containers: [{name: main, image: /bin/sleep, args: [1d]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: plain, labels: {app: web}}
spec: {containers: [{name: main, image: /usr/bin/python3, args: [-m, http.server, '80']}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, nodePort: 30080}]}
