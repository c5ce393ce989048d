# etcd-1 exits once with code 42. It does so after 100 writes, so the crash happens during the run and not its setup.
resources: [../../../../examples/kubernetes/etcd]
patches:
  - target: {kind: StatefulSet}
    patch: |
      - {op: move, from: /spec/template/spec/containers/0/command, path: /spec/template/spec/containers/0/args}
      - op: add
        path: /spec/template/spec/containers/0/command
        value:
          - sh
          - -c
          - |
            if [ "$POD" != etcd-1 ] || [ -e /data/crashed ]; then exec "$0" "$@"; fi
            "$0" "$@" &
            until wget -qO- http://127.0.0.1:2379/metrics | grep -Eq '^etcd_mvcc_put_total [0-9]{3}'; do sleep 1; done
            touch /data/crashed
            exit 42
