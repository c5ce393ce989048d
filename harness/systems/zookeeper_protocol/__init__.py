"""What the built-in server shares with Apache ZooKeeper: `settings`, `epoch_files`, and the status query `srvr`."""
