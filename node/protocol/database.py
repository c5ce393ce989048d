"""A server's history: a snapshot, the logged transactions after it, and the tree of what is committed.

Rules:

1.  The log is in zxid order, and on disk: the core asks for the write in the same step that changes it here.
2.  A transaction is applied to the tree when it is known to be committed, never before.  So a correct ensemble never
    rolls anything back.  If a leader with a planted bug demands it, the tree is rebuilt.
3.  Once a client has asked for a node's children, an index of all children is maintained, so that clients cannot make
    us scan the tree repeatedly.
4.  `last_zxid` is the last *logged* zxid.  It is what the server votes with.

ZooKeeper applies all of its log when it starts and rolls it back if a leader sends TRUNC (ZKDatabase.loadDataBase,
truncateLog).  Here the tree of a restarted server is its snapshot's, until a leader commits its log.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from typing import Dict, List, Optional, Tuple

from onethrone.node.protocol.events import Durable
from onethrone.node.wire import packets
from onethrone.node.wire.jute import JuteReader, WireError
from onethrone.node.wire.messages import Txn


class Database:
    """A server's data in memory: the snapshot (`base`), the `log` after it, and the committed tree (`nodes`).

    `nodes` maps each path to its data, as of `committed_zxid`. `applied` is the number of log entries applied to it.
    """

    def __init__(self, durable: Durable) -> None:
        self.snapshot_zxid = durable.snapshot_zxid
        self.log: List[Txn] = list(durable.log)
        self.zxids: List[int] = [txn.zxid for txn in self.log]
        self.base: Dict[str, bytes] = packets.decode_snapshot(durable.snapshot) if durable.snapshot else {"/": b""}
        self.nodes = dict(self.base)
        self._children: Optional[Dict[str, Dict[str, None]]] = None
        self.applied = 0
        self.committed_zxid = durable.snapshot_zxid

    def __eq__(self, other: object) -> bool:
        """Compares two databases, ignoring the cached index of children."""
        return isinstance(other, Database) and {**vars(self), "_children": None} == {**vars(other), "_children": None}

    __hash__ = None  # type: ignore[assignment]

    @property
    def last_zxid(self) -> int:
        """The zxid of the last logged transaction, or of the snapshot if the log is empty."""
        return self.zxids[-1] if self.zxids else self.snapshot_zxid

    def children(self, path: str) -> Dict[str, None]:
        """Returns the names of a node's children, as the keys of a dict. The first call builds the index."""
        if self._children is None:
            self._children = {}
            for node in self.nodes:
                add_child(self._children, node)
        return self._children.get(path, {})

    def append(self, txns: Tuple[Txn, ...]) -> None:
        """Appends transactions to the log in memory, without applying them."""
        for txn in txns:
            self.log.append(txn)
            self.zxids.append(txn.zxid)

    def after(self, zxid: int) -> List[Txn]:
        """Returns the logged transactions whose zxid is above `zxid`."""
        return self.log[bisect_right(self.zxids, zxid) :]

    def has(self, zxid: int) -> bool:
        """Returns True if `zxid` belongs to the snapshot or to a logged transaction."""
        if zxid == self.snapshot_zxid:
            return True
        at = bisect_left(self.zxids, zxid)
        return at < len(self.zxids) and self.zxids[at] == zxid

    def floor(self, zxid: int) -> Optional[int]:
        """Returns the highest logged or snapshot zxid up to `zxid`, or None if `zxid` precedes the snapshot."""
        at = bisect_right(self.zxids, zxid)
        if at:
            return self.zxids[at - 1]
        return self.snapshot_zxid if zxid >= self.snapshot_zxid else None

    def truncate(self, zxid: int) -> None:
        """Removes the transactions above `zxid` from the log, and rebuilds the tree if any was already applied."""
        count = bisect_right(self.zxids, zxid)
        del self.log[count:]
        del self.zxids[count:]
        if count < self.applied:
            self.nodes, self.applied, self.committed_zxid = dict(self.base), 0, self.snapshot_zxid
            self._children = None
            self.commit(zxid)

    def restore(self, zxid: int, nodes: Dict[str, bytes]) -> None:
        """Replaces all data with a snapshot of the committed tree `nodes` at `zxid`, and empties the log."""
        self.snapshot_zxid = self.committed_zxid = zxid
        self.log, self.zxids, self.applied = [], [], 0
        self.base, self.nodes = nodes, dict(nodes)
        self._children = None

    def compact(self, count: int) -> None:
        """Moves the first `count` transactions of the log into the snapshot. They must be committed."""
        for txn in self.log[:count]:
            apply(self.base, txn)
        self.snapshot_zxid = self.zxids[count - 1]
        del self.log[:count]
        del self.zxids[:count]
        self.applied -= count

    def commit(self, zxid: int) -> List[Txn]:
        """Applies the logged transactions up to `zxid` to the tree, in order. Returns the newly applied ones."""
        committed = []
        while self.applied < len(self.log) and self.zxids[self.applied] <= zxid:
            txn = self.log[self.applied]
            path = apply(self.nodes, txn)
            if self._children is not None and path in self.nodes:
                add_child(self._children, path)
            elif self._children is not None and path:
                parent, name = split(path)
                self._children.get(parent, {}).pop(name, None)
            self.applied += 1
            self.committed_zxid = txn.zxid
            committed.append(txn)
        return committed


def split(path: str) -> Tuple[str, str]:
    """Returns the parent path and the name of a node: "/a/b" gives ("/a", "b")."""
    parent, _, name = path.rpartition("/")
    return parent or "/", name


def add_child(children: Dict[str, Dict[str, None]], path: str) -> None:
    """Adds the node `path` to the index `children`, under its parent."""
    parent, name = split(path)
    if name:  # the root is nobody's child
        children.setdefault(parent, {})[name] = None


def apply(nodes: Dict[str, bytes], txn: Txn) -> str:
    """Applies a committed transaction to the tree `nodes`. Returns the changed path, or "" if there is none.

    Malformed records and unsupported transaction types (sessions, ACLs, ...) change nothing.
    """
    path = ""
    try:
        if txn.type in (packets.CREATE, packets.CREATE2):
            create = packets.decode_create_txn(txn.record)
            path = create.path
            nodes[path] = create.data
        elif txn.type == packets.DELETE:
            path = packets.decode_path(txn.record)
            if nodes.pop(path, None) is None:
                return ""
        elif txn.type == packets.SET_DATA:
            reader = JuteReader(txn.record, "SetDataTxn")
            path = reader.string("path")
            nodes[path] = reader.buffer("data") or b""
    except WireError:
        # The record was agreed on by a quorum: every server must skip it alike.
        return ""
    return path
