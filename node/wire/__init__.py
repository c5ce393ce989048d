"""ZooKeeper's wire protocol: the `messages`, and their encoding as bytes (`jute`, `packets` and `frames`)."""
