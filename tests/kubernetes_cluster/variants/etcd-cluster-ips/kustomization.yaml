# A correct etcd whose peers connect to each other's ClusterIP Services, so replies do not come from a pod's address.
resources: [../../../../examples/kubernetes/etcd, services.yaml]
patches:
  - target: {kind: StatefulSet}
    patch: |
      - op: replace
        path: /spec/template/spec/containers/0/command/7
        value: --initial-advertise-peer-urls=http://peer-$(POD):2380
      - op: replace
        path: /spec/template/spec/containers/0/command/9
        value: --initial-cluster=etcd-0=http://peer-etcd-0:2380,etcd-1=http://peer-etcd-1:2380,etcd-2=http://peer-etcd-2:2380
