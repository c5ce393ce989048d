"""After replacing a file, the server syncs the file but not its directory, so a power cut restores the old file."""

from __future__ import annotations

from onethrone.node.protocol.core import UNSYNCED_DIRECTORY
from onethrone.node.protocol.server import Server

ORIGIN = ("etcd-io/etcd#6368", "ClickHouse/ClickHouse#111339")
GUARANTEE = "stored"


class DirectoryNotSynced(Server):
    """A server with the planted bug `directory-not-synced`."""

    unsynced = (UNSYNCED_DIRECTORY,)
