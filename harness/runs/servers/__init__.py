"""A run's servers: what is installed, in which order they start, and what they report."""
