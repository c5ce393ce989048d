"""Runs the services of a Compose file as the system under test. See docs/compose.md for the user guide."""

FILE_NAMES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
"""The files that Compose looks for in a folder, in its order."""
