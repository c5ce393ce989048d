# A mistake: the Service selects by label, and any pod in which PostgreSQL listens counts as ready. A primary that loses
# the API server demotes itself but cannot remove its label, so the Service keeps sending writes to it.
# The control is examples/kubernetes/patroni.
resources: [../patroni-one-node]
patches:
  - target: {kind: StatefulSet}
    patch: |
      - op: replace
        path: /spec/template/spec/containers/0/readinessProbe
        value: {tcpSocket: {port: 5432}, periodSeconds: 3}
