"""Compose files as systems under test.  docs/compose.md is the guide."""
