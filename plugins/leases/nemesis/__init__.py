"""The faults and scenarios for lease candidates."""
