"""The guarantees of servers that elect a leader."""
