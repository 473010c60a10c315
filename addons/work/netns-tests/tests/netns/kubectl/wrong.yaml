apiVersion: v1
kind: Pod
metadata: {name: wrong}
spec:
  containers:
  - name: first
    image: debian
    securityContext: {capabilities: {add: [SYS_ADMIN]}}
    livenessProbe: {tcpSocket: {port: missing}}
  - {name: second, image: debian, securityContext: {runAsUser: 70000}}
  volumes: [{name: root, hostPath: {path: /}}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: wrong}
