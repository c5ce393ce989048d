"""What we know of these systems in a Compose file (`harness.systems.compose.knowledge`)."""
