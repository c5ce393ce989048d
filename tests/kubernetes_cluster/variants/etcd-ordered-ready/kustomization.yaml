# Once the cluster has formed, a pod needs a quorum to be ready. After all pods are deleted, OrderedReady waits for
# etcd-0 to be ready before it creates the peers that etcd-0 needs.
resources: [../../../../examples/kubernetes/etcd]
patches:
  - target: {kind: StatefulSet}
    patch: |
      - {op: replace, path: /spec/podManagementPolicy, value: OrderedReady}
      - {op: remove, path: /spec/template/spec/containers/0/livenessProbe}
      - op: replace
        path: /spec/template/spec/containers/0/readinessProbe
        value:
          periodSeconds: 2
          timeoutSeconds: 3
          exec:
            command:
              - sh
              - -c
              - timeout 1 wget -qO- http://127.0.0.1:2379/health && touch /data/formed || test ! -e /data/formed
