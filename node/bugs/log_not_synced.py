"""Transactions are appended to the log but never synced, so a power cut loses acknowledged writes."""

from __future__ import annotations

from onethrone.node.protocol.core import UNSYNCED_LOG
from onethrone.node.protocol.server import Server

ORIGIN = ("nats-io/nats-server#7564", "nats-io/nats-server#7567")
GUARANTEE = "durability"


class LogNotSynced(Server):
    """A server with the planted bug `log-not-synced`."""

    unsynced = (UNSYNCED_LOG,)
