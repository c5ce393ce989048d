"""Journeys: commands tried together, on what other commands made.  CONTRIBUTING.md describes this tier."""
