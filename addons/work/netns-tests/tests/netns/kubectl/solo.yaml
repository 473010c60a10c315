apiVersion: v1
kind: Pod
metadata:
  name: solo
spec:
  containers:
  - {name: solo, image: /bin/sleep, args: [infinity]}
