"""What a leader and a learner both do with transactions: store them, apply them, and answer the clients who sent them.

A learner receives its transactions from its leader, and a leader builds them from requests.  After that,
both treat them alike.

1.  The log on disk and the log in memory change together.  Each change of the database comes with the effect that
    makes it durable: `append`, `truncate`, `replace`, `compact`.  Nothing else changes the log.
2.  A transaction is applied to the tree when it is known to be committed, and then answers the client that asked for
    it, if that client is one of ours.  A request is recognized by its session and its cxid.
3.  A long log is compacted: its older part becomes a snapshot.

Example, a learner that receives the commit of its client's create:

    append((txn,))          ->  [AppendTxns((txn,))]
    apply(txn.zxid, [...])  ->  [Reply(session, cxid, CREATE, 0, txn.zxid, path)]
"""

from __future__ import annotations

from typing import Dict, List, Tuple

from onethrone.node.protocol.election import ElectionLayer
from onethrone.node.protocol.events import AppendTxns, ClientRequest, Reply, StoreSnapshot, TruncateLog
from onethrone.node.wire import packets
from onethrone.node.wire.jute import WireError
from onethrone.node.wire.messages import Txn

PendingRequest = Tuple[int, int, int]
"""A client's request that is not answered yet: session, cxid and type."""


class TransactionLayer(ElectionLayer):
    # ---- the log: on disk and in memory alike ------------------------------------------------------------------

    """The layer of a server that logs and applies transactions, and replies to its clients."""

    def append(self, txns: Tuple[Txn, ...]) -> None:
        """Appends transactions to the log, both on disk and in memory."""
        if txns:
            self.out.append(AppendTxns(txns))
            self.database.append(txns)

    def truncate(self, zxid: int) -> None:
        """Removes all transactions above `zxid` from the log, both on disk and in memory."""
        self.out.append(TruncateLog(zxid))
        self.database.truncate(zxid)

    def replace(self, zxid: int, stream: bytes, nodes: Dict[str, bytes], txns: Tuple[Txn, ...]) -> None:
        """Replaces all data with a snapshot at `zxid` and the transactions `txns` that follow it.

        `stream` is the encoded snapshot, and `nodes` is its decoded tree. Snapshot and transactions are stored in one
        write, because the snapshot alone may be older than the data that it replaces.
        """
        self.out.append(StoreSnapshot(zxid, stream, txns))
        self.database.restore(zxid, nodes)
        self.database.append(txns)

    def compact(self) -> None:
        """Replaces the older part of the log with a snapshot, if the log has grown too long.

        The newer part stays, so that a server that was down briefly can catch up without a snapshot. Writing a snapshot
        takes a while, and all servers commit in step. Each server therefore has its own limit, and they compact at
        different
        times.
        """
        database, count = self.database, self.config.snap_count
        # The sid adds up to 7/16 of snapCount, so that the servers do not all compact at once.
        limit = count + self.sid % 8 * count // 16
        if database.applied >= limit:
            self.reached("log-compacted")
            database.compact(max(1, count // 2))
            snapshot = packets.encode_snapshot(database.base)
            self.out.append(StoreSnapshot(database.snapshot_zxid, snapshot, tuple(database.log)))

    # ---- the tree, and our clients -----------------------------------------------------------------------------

    def apply(self, zxid: int, waiting: List[PendingRequest]) -> None:
        """Applies all transactions up to the committed `zxid`, and replies to the `waiting` requests among them."""
        for txn in self.database.commit(zxid):
            if waiting:
                self.answer(waiting, txn)

    def answer(self, waiting: List[PendingRequest], txn: Txn) -> None:
        """Replies to the `waiting` request that became `txn`, if there is one, and removes it from the list."""
        for at, (session, cxid, kind) in enumerate(waiting):
            if session == txn.session and cxid == txn.cxid and kind != packets.SYNC_OP:
                del waiting[at]
                error, payload = reply_of(txn)
                self.out.append(Reply(session, cxid, kind, error, txn.zxid, payload))
                return

    def answer_sync(self, session: int, cxid: int) -> None:
        """Replies to a client's sync request with success and the last committed zxid."""
        self.out.append(Reply(session, cxid, packets.SYNC_OP, packets.OK, self.database.committed_zxid, b""))

    def fail(self, request: ClientRequest, error: int) -> None:
        """Replies to a client's request with the ZooKeeper error code `error`."""
        self.out.append(Reply(request.session, request.cxid, request.type, error, self.database.committed_zxid, b""))


def reply_of(txn: Txn) -> Tuple[int, bytes]:
    """Returns the error code and the response record to send to the client of a committed transaction."""
    try:
        if txn.type == packets.ERROR:
            return packets.decode_error_txn(txn.record), b""
        if txn.type in (packets.CREATE, packets.CREATE2):
            return packets.OK, packets.encode_path(packets.decode_create_txn(txn.record).path)
    except WireError:
        return packets.MARSHALLING_ERROR, b""
    return packets.OK, b""
