"""What travels between servers: the messages, and their bytes (jute, ZooKeeper's packets, the ports' frames)."""
