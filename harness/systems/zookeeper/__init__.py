"""Apache ZooKeeper as the system under test, and the settings and files that our own server shares with it."""
