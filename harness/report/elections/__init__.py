"""Builds the report's sections on a run's elections, or on its failovers if it has a lease."""
