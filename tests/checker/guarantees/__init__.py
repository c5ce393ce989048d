"""The promises of servers that elect a leader."""
