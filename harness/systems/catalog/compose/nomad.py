"""Nomad in a Compose file."""

from functools import partial

from onethrone.harness.systems.catalog.compose.consul import inspect_agents
from onethrone.harness.systems.compose.knowledge import Knowledge

KNOWLEDGE = Knowledge(partial(inspect_agents, 4646, r'"RaftMultiplier": ?([1-9]\d{0,3})'))
