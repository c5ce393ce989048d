"""Checks that a primary's failover settings do what they promise."""
