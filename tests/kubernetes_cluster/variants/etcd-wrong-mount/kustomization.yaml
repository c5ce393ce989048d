# The PersistentVolumeClaim is not mounted where etcd keeps its data.
resources: [../../../../examples/kubernetes/etcd]
patches:
  - target: {kind: StatefulSet}
    patch: |
      - {op: add, path: /spec/template/spec/volumes, value: [{name: scratch, emptyDir: {}}]}
      - op: replace
        path: /spec/template/spec/containers/0/volumeMounts
        value: [{name: data, mountPath: /var/lib/etcd}, {name: scratch, mountPath: /data}]
