"""Measurements that several guarantees and the report share, such as outages and failovers."""
