"""The epoch files are written but never synced, so a power cut loses the latest promises."""

from __future__ import annotations

from onethrone.node.protocol.core import UNSYNCED_EPOCHS
from onethrone.node.protocol.server import Server

ORIGIN = ("deven96/ahnlich#387", "robustmq/robustmq#2039")
GUARANTEE = "stored"


class EpochNotSynced(Server):
    """A server with the planted bug `epoch-not-synced`."""

    unsynced = (UNSYNCED_EPOCHS,)
