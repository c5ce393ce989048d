"""A file that replaces another is synced, and its folder is not: a power cut brings the old file back."""

from __future__ import annotations

from onethrone.node.protocol.core import UNSYNCED_DIRECTORY
from onethrone.node.protocol.server import Server

ORIGIN = ("etcd-io/etcd#6368", "ClickHouse/ClickHouse#111339")
GUARANTEE = "stored"


class Bug(Server):
    unsynced = (UNSYNCED_DIRECTORY,)
