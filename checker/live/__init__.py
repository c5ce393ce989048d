"""Checks a run that is still in progress, so that it knows when to continue or stop. Start at `watch`."""
