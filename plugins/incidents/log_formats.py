"""How the importer interprets what log formats report (`harness.systems.logs.log_formats`)."""

from __future__ import annotations

from onethrone.harness.systems.logs.log_formats import NAMING_KINDS, STORE_KINDS

PRIMARY_KINDS = (*NAMING_KINDS, "primary-down", "primary-confirmed", "primary-back", "failover", "failover-failed")
"""The symptoms of a server that monitors a primary. Their `peer` is the primary's address, and their order matters."""
STORES = {"client-go": "kubernetes"}
"""The lock service for reproducing an incident, by log format. The user must supply the candidate, so there is no plan.
"""
LOCK_SYSTEMS = ("patroni", "client-go")
"""The log formats whose leader is the holder of a lock."""
SERVER_WORDS = {"redis-sentinel": "Sentinel"}
"""What the servers that write a log format are called, if "server" would suggest the primary or its replicas."""
REASON_KINDS = (*STORE_KINDS, "failure", "fatal", "failover-failed")
"""The symptoms whose lines give many different reasons, so that one line cannot stand for the others."""
HINT_KINDS = ("peer-suspected", "pre-vote-failed", "warning", "tilt", "tilt-ended")
"""The symptoms that are shown next to a leaderless gap, but do not affect its cause or the guessed faults."""
CLOSED_KINDS = ("peer-closed", "peer-refused")
"""The symptoms of a peer whose process is gone while its host still answers."""
QUIET_NS = 70_000_000_000
"""A server that campaigns logs something at least this often.  ZooKeeper is the quietest, with 60 s."""
