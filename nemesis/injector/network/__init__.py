"""Faults of a host's network: its packets, its address, and the names that it resolves."""
