# A server that has data takes longer to start than its liveness probe allows, as if it had a long log to replay.
resources: [../../../../examples/kubernetes/etcd]
patches:
  - target: {kind: StatefulSet}
    patch: |
      - {op: move, from: /spec/template/spec/containers/0/command, path: /spec/template/spec/containers/0/args}
      - op: add
        path: /spec/template/spec/containers/0/command
        value: [sh, -c, 'if [ -e /data/etcd/member/wal ]; then sleep 60; fi; exec "$0" "$@"']
      - {op: add, path: /spec/template/spec/containers/0/livenessProbe/periodSeconds, value: 1}
      - {op: add, path: /spec/template/spec/terminationGracePeriodSeconds, value: 2}
