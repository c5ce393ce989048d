# A planted bug: the server acknowledges a write before it commits.
resources: [../kv]
patches:
  - target: {kind: StatefulSet}
    patch: |
      - {op: replace, path: /spec/template/spec/containers/0/env/0/value, value: acks-before-commit}
