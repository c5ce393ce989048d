# All pods are on one node, as in a default kind cluster. The leader lock is in a ConfigMap, and the Service selects
# the primary by its label. That label can be stale, so this is not a correct deployment for applications.
resources: [../../../../examples/kubernetes/patroni]
patches:
  - target: {kind: StatefulSet}
    patch: |
      - {op: add, path: /spec/template/spec/nodeSelector, value: {kubernetes.io/hostname: n1}}
      - {op: test, path: /spec/template/spec/containers/0/env/0/name, value: PATRONI_KUBERNETES_USE_ENDPOINTS}
      - {op: remove, path: /spec/template/spec/containers/0/env/0}
  - target: {kind: Service, name: primary}
    patch: |
      - {op: add, path: /spec/selector, value: {app: pg, role: primary}}
