"""Gives pytest tests a live cluster."""
