"""Connects to the hosts of a run over SSH, checks them, and controls the fault injector on each host."""

STATE_DIRECTORY = "/var/lib/onethrone"
"""The default folder on each host under which every run gets its own folder."""
