resources: [kv.yaml]
