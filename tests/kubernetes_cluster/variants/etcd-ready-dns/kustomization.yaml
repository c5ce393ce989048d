# A pod needs its peers in order to become ready, but it has no DNS name until it is ready.
resources: [../etcd-ordered-ready]
patches:
  - target: {kind: StatefulSet}
    patch: |
      - {op: replace, path: /spec/podManagementPolicy, value: Parallel}
  - target: {kind: Service, name: etcd}
    patch: |
      - {op: remove, path: /spec/publishNotReadyAddresses}
