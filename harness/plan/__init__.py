"""Defines the plan of a run, reads and saves its file, and validates it."""
