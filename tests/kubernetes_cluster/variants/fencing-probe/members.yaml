# As in CloudNativePG, the liveness probe kills a primary that reaches none of its peers. It never kills a replica.
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: operated}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web}
spec:
  serviceName: web
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: operated}
  template:
    metadata:
      labels: {app: operated}
    spec:
      terminationGracePeriodSeconds: 1
      volumes:
        - name: pod
          downwardAPI:
            items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}]
      containers:
        - name: web
          image: lab.invalid/busybox
          imagePullPolicy: IfNotPresent
          command: [httpd, -f, -p, "8080", -h, /etc]
          volumeMounts: [{name: pod, mountPath: /pod}]
          readinessProbe:
            tcpSocket: {port: 8080}
            periodSeconds: 2
          livenessProbe:
            periodSeconds: 1
            timeoutSeconds: 2
            failureThreshold: 2
            exec:
              command:
                - sh
                - -c
                - |
                  # An isolated primary would not learn that it has lost its label, so the role lasts until a restart.
                  grep -q primary /pod/labels && touch /is-primary
                  test -e /is-primary || exit 0
                  for peer in web-0 web-1 web-2; do
                    test $peer != $HOSTNAME && nc -w 1 $peer.web 8080 </dev/null && exit 0
                  done
                  exit 1
