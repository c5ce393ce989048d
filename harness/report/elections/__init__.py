"""The views of a run's elections, or of its takeovers if it has a lease."""
