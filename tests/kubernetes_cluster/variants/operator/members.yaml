# Three web servers. The operator decides which one the Service selects.
apiVersion: v1
kind: Service
metadata: {name: primary}
spec:
  selector: {app: operated, role: primary}
  ports: [{port: 8080}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web}
spec:
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: operated}
  template:
    metadata:
      labels: {app: operated}
    spec:
      terminationGracePeriodSeconds: 2
      containers:
        - name: web
          image: lab.invalid/busybox
          imagePullPolicy: IfNotPresent
          command: [httpd, -f, -p, "8080", -h, /etc]
          readinessProbe:
            tcpSocket: {port: 8080}
            periodSeconds: 2
