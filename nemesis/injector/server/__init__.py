"""The server's processes: how they are started, watched, signaled and upgraded."""
