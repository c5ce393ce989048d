"""Turns the results of all guarantees into a verdict's parts: whether enough was tested, and the summary."""
