# A sidecar counts the peer packets that reach etcd, by source address. Its chain runs after all others, so it sees only
# the packets that no fault has dropped.
resources: [../etcd-cluster-ips]
patches:
  - target: {kind: StatefulSet}
    patch: |
      - op: add
        path: /spec/template/spec/containers/-
        value:
          name: counter
          image: onethrone.invalid/agent:1
          securityContext: {runAsUser: 0, runAsNonRoot: false, capabilities: {add: [NET_ADMIN]}}
          command:
            - sh
            - -ec
            - |
              nft -f - <<END
              table ip observer {
                set sources { type ipv4_addr; flags dynamic; }
                chain input {
                  type filter hook input priority 10000
                  iif lo accept
                  tcp sport 2380 update @sources { ip saddr counter }
                  tcp dport 2380 update @sources { ip saddr counter }
                }
              }
              END
              trap exit TERM
              sleep infinity & wait
