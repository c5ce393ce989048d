"""Decides what a guarantee's finding means: a violation, a warning, or an uncertainty. Start at `findings`."""
