# With failsafe_mode, a primary that loses the API server keeps running as long as it reaches all replicas.
resources: [../patroni-one-node, config.yaml]
