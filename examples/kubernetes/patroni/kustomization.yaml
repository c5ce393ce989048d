# Lets you try a change to these manifests as a Kustomize overlay.
resources: [patroni.yaml, orders.yaml]
