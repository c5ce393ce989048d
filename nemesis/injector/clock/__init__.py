"""Faults of clocks: those that one server reads, and the host's own."""
