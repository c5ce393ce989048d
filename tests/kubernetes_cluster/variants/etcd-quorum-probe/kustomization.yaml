# A mistake: the liveness probe needs a quorum, so the kubelet kills a healthy server that is isolated for 30 s.
resources: [../../../../examples/kubernetes/etcd]
patches:
  - target: {kind: StatefulSet}
    patch: |
      - {op: replace, path: /spec/template/spec/containers/0/livenessProbe/httpGet/path, value: /health}
