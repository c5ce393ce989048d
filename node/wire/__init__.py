"""ZooKeeper's wire protocol: the message types, and their encoding as bytes (jute, packets and frames)."""
