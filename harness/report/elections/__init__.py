"""Builds the report's sections on a run's elections."""
