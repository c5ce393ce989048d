"""Vault in a Compose file."""

from onethrone.harness.systems.compose.knowledge import Knowledge

KNOWLEDGE = Knowledge(restarts_itself=True)  # after it was initialized
