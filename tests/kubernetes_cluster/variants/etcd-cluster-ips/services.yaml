# Only the first Service names its pod. Partitions must also hold through Services that Onethrone cannot match to a pod.
apiVersion: v1
kind: Service
metadata: {name: peer-etcd-0}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: etcd-0}
  ports: [{port: 2380}]
---
apiVersion: v1
kind: Service
metadata: {name: peer-etcd-1}
spec:
  publishNotReadyAddresses: true
  selector: {app: etcd, apps.kubernetes.io/pod-index: "1"}
  ports: [{port: 2380}]
---
apiVersion: v1
kind: Service
metadata: {name: peer-etcd-2}
spec:
  publishNotReadyAddresses: true
  selector: {app: etcd, apps.kubernetes.io/pod-index: "2"}
  ports: [{port: 2380}]
