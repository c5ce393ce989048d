"""Kafka in a Compose file."""

from onethrone.harness.systems.compose.knowledge import Knowledge

KNOWLEDGE = Knowledge(voter_line=r"\[(QuorumController|ControllerServer) ")  # a broker follows, and has no vote
