"""Tests servers that are already running."""
