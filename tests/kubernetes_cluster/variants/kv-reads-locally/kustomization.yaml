# A planted bug: the server answers reads as leader without asking a quorum.
resources: [../kv]
patches:
  - target: {kind: StatefulSet}
    patch: |
      - {op: replace, path: /spec/template/spec/containers/0/env/0/value, value: reads-locally}
