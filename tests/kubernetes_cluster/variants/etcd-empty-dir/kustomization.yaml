# A mistake: the data is on an emptyDir, which survives a restart of the container but not the deletion of the pod.
resources: [../../../../examples/kubernetes/etcd]
patches:
  - target: {kind: StatefulSet}
    patch: |
      - {op: remove, path: /spec/volumeClaimTemplates}
      - {op: add, path: /spec/template/spec/volumes, value: [{name: data, emptyDir: {}}]}
