"""The faults and scenarios for pods."""
