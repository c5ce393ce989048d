# A correct deployment with what charts often add: an init container that waits for a peer, both kinds of
# sidecar, a startup probe, a preStop hook, and a shell as process 1, which does not pass SIGTERM on.
resources: [../../../../examples/kubernetes/etcd]
patches:
  - target: {kind: StatefulSet}
    patch: |
      - {op: move, from: /spec/template/spec/containers/0/command, path: /spec/template/spec/containers/0/args}
      - {op: add, path: /spec/template/spec/containers/0/command, value: [sh, -c, '"$0" "$@"; exit $?']}
      - {op: add, path: /spec/template/spec/terminationGracePeriodSeconds, value: 8}
      - op: add
        path: /spec/template/spec/containers/0/lifecycle
        value: {preStop: {exec: {command: [sleep, "3"]}}}
      - op: add
        path: /spec/template/spec/containers/0/startupProbe
        value: {tcpSocket: {port: 2379}, periodSeconds: 2, failureThreshold: 60}
      - op: add
        path: /spec/template/spec/containers/-
        value: {name: metrics, image: lab.invalid/busybox, imagePullPolicy: IfNotPresent, command: [sleep, 1d]}
      - op: add
        path: /spec/template/spec/initContainers
        value:
          - name: ping
            image: lab.invalid/busybox
            imagePullPolicy: IfNotPresent
            restartPolicy: Always
            command: [nc, -ll, -p, "7000", -e, echo, pong]
          - name: wait-for-peers
            image: lab.invalid/etcd
            imagePullPolicy: IfNotPresent
            command:
              - sh
              - -c
              - |
                pongs() { for n in 0 1 2; do sleep 0.3 | nc -w 1 etcd-$n.etcd 7000; done | grep -c pong; }
                trap exit TERM
                until [ "$(pongs)" -ge 2 ]; do sleep 1; done
