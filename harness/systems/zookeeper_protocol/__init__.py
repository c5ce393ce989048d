"""The settings, files and status query that the built-in server shares with Apache ZooKeeper."""
