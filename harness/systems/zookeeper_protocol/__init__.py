"""What the built-in server shares with Apache ZooKeeper: `settings` and `epoch_files`."""
