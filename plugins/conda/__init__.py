"""Fetches programs from conda-forge."""
