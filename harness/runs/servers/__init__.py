"""Installs a run's servers, starts them in order, and records what they report."""
