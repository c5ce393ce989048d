# Lets you try a change to these manifests as a Kustomize overlay.
resources: [secret.yaml, patroni.yaml, orders.yaml]
