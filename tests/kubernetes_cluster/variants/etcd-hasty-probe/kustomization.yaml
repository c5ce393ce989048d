# The liveness probe kills an isolated server every few seconds, until the kubelet stops sending Events about it.
resources: [../../../../examples/kubernetes/etcd]
patches:
  - target: {kind: StatefulSet}
    patch: |
      - op: replace
        path: /spec/template/spec/containers/0/livenessProbe
        value:
          httpGet: {path: /health, port: 2379}
          periodSeconds: 1
          failureThreshold: 7
          terminationGracePeriodSeconds: 1
