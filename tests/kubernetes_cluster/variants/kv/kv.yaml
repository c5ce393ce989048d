# The Raft server of tests/recall/etcd-raft, with none of its planted bugs switched on.
apiVersion: v1
kind: Service
metadata: {name: kv}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: kv}
  ports: [{port: 7000}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: kv}
spec:
  serviceName: kv
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: kv}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
  template:
    metadata:
      labels: {app: kv}
    spec:
      enableServiceLinks: false
      containers:
        - name: kv
          image: lab.invalid/kv
          imagePullPolicy: IfNotPresent
          env:
            - {name: MUTANT, value: none}
          command:
            - sh
            - -c
            - exec kv -id `expr ${HOSTNAME#kv-} + 1` -peers kv-0.kv:7000,kv-1.kv:7000,kv-2.kv:7000
          volumeMounts:
            - {name: data, mountPath: /data}
