"""Apache ZooKeeper as the system under test, and the settings and files that the built-in server shares with it."""
