"""The hosts of a run: reached over SSH, inspected, and driven through an injector on each."""

STATE_DIRECTORY = "/var/lib/onethrone"
"""The folder on each host that holds the folders of runs, unless a plan names another."""
