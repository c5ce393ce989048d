"""Network faults on a host: its packets, its IP address and its DNS lookups."""
