"""Runs the services of a Compose file as the system under test. See docs/compose.md for the user guide."""
