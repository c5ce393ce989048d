"""Following a leader: discovery, synchronization, broadcast (Learner, Follower, Observer; protocol section 5).

The learner's packets to its leader, with what must be on disk before each is sent:

    connect
    FOLLOWERINFO(accepted epoch)             "these epochs I have promised"
    <- LEADERINFO(e)                         e > accepted epoch, or we leave
    ACKEPOCH(current epoch, last zxid)       acceptedEpoch = e is on disk: "nobody below e any more; this is my history"
    <- DIFF | TRUNC | SNAP, PROPOSAL, COMMIT, ... NEWLEADER(e)
    ACK(e<<32)                               the leader's history and currentEpoch = e are on disk, in this order
    <- UPTODATE
    ACK(zxid) of each PROPOSAL               the transaction is on disk

1.  Each epoch is acknowledged once: if LEADERINFO names the epoch that we have accepted already, the answer is -1,
    which does not count toward a quorum. Synchronization continues anyway.
2.  What the leader sends before NEWLEADER is held in memory, and nothing on disk changes until NEWLEADER; then all of
    it changes at once.  A connection lost half-way leaves the history as it was (compare ZOOKEEPER-3642, 5094).
3.  Of the log, only what contradicts the leader's history is rewritten: what was acknowledged once is never off the
    disk, not even between two writes.
4.  Nothing is applied to the tree before UPTODATE.
5.  A learner leaves a silent leader: after initLimit ticks until NEWLEADER, after syncLimit ticks from then on.  It
    leaves at once when the connection is lost.  Then the server is LOOKING again.  It may set that leader aside for
    the next election (`election.py`).

Observers do the same with OBSERVERINFO, and get INFORM where followers get PROPOSAL and COMMIT.

Example, a follower that accepted epoch 4 and is offered epoch 5:

    LEADERINFO(5)  ->  [StoreEpoch("acceptedEpoch", 5), Report, Send(ACKEPOCH(4, last zxid))]
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Dict, List, Optional

from onethrone.node.config import ServerConfig
from onethrone.node.protocol.core import BROADCAST, MAX_EPOCH, MS, SYNCHRONIZATION, epoch_of, is_epoch_start, zxid_of
from onethrone.node.protocol.events import (
    ClientRequest,
    Dial,
    Durable,
    HangUp,
    Send,
)
from onethrone.node.protocol.transactions import PendingRequest, TransactionLayer
from onethrone.node.wire import packets
from onethrone.node.wire.jute import WireError
from onethrone.node.wire.messages import (
    ACK,
    ACKEPOCH,
    COMMIT,
    DIFF,
    FOLLOWERINFO,
    INFORM,
    LEADERINFO,
    NEWLEADER,
    OBSERVERINFO,
    OBSERVING,
    PACKET_NAMES,
    PING,
    PROPOSAL,
    QUORUM,
    REQUEST,
    SNAP,
    SYNC,
    TRUNC,
    UPTODATE,
    QuorumPacket,
    SnapshotStream,
    Txn,
)

RETRY_FIRST_MS = 5
RETRY_LONGEST_MS = 100
CONNECT_BUDGET_MS = 1000
"""Maximum time to reach the leader (or a tick, if that is longer).  A server that refuses us is not leading yet, and
will be within finalizeWait.  A server that does not answer is isolated, so a new election should start soon."""
MAX_WAITING_REQUESTS = 1000


@dataclass
class LearnerState:
    """What a learner knows of its leader while it follows.  `epoch` is None until LEADERINFO.  Times in ns."""

    leader: int
    started_at: int
    give_up_at: int
    conn: Optional[int] = None
    connected: bool = False
    retry_ms: int = RETRY_FIRST_MS
    last_received_at: int = 0
    read_limit: int = 0
    epoch: Optional[int] = None
    sync: str = ""
    """"DIFF", "TRUNC" or "SNAP", once received. Our history agrees with the leader's up to `sync_zxid`."""
    sync_zxid: int = 0
    stream: Optional[bytes] = None
    nodes: Dict[str, bytes] = field(default_factory=dict)
    proposals: List[Txn] = field(default_factory=list)
    """Received and not logged yet."""
    unacked: List[int] = field(default_factory=list)
    """Logged at NEWLEADER and not known to be committed: acknowledged after UPTODATE."""
    synced: bool = False
    """Whether we have acknowledged NEWLEADER."""
    commit_to: int = 0
    """The highest zxid known to be committed."""
    waiting: List[PendingRequest] = field(default_factory=list)
    """Client requests that were forwarded: (session, cxid, type), in order."""
    sessions: Dict[int, int] = field(default_factory=dict)
    """Our clients' sessions and their timeouts in ms. A ZooKeeper leader expires those that PING replies omit."""


class LeaderMisbehaved(Exception):
    """The leader sent a packet that the protocol does not allow here."""


class LearnerLayer(TransactionLayer):
    """The layer of a server that follows or observes a leader."""

    def __init__(self, config: ServerConfig, durable: Durable) -> None:
        super().__init__(config, durable)
        self.learning: Optional[LearnerState] = None

    # ---- connecting (section 5.2) ----------------------------------------------------------------------------------

    def follow(self) -> None:
        """Starts to connect to the elected leader, or starts a new election if that server is not configured."""
        leader = self.vote.leader
        if self.config.member(leader) is None:
            self.log("WARN", "Couldn't find the leader with id = %d" % leader)
            self.look_for_leader("the elected leader %d is not in the configuration" % leader)
            return
        budget = min(self.init_limit, max(CONNECT_BUDGET_MS * MS, self.tick))
        self.learning = LearnerState(leader, self.now, self.now + budget)
        self.dial_leader(self.learning)

    def dial_leader(self, learning: LearnerState) -> None:
        """Dials the leader's quorum port, with the time left until `give_up_at` as the timeout."""
        member = self.config.member(learning.leader)
        assert member is not None
        timeout_ms = max(1, (learning.give_up_at - self.now) // MS)
        learning.conn = self.new_conn()
        self.out.append(Dial(learning.conn, QUORUM, member.sid, member.quorum_address, timeout_ms))

    def on_leader_connected(self, learning: LearnerState) -> None:
        """Sends our accepted epoch to the leader (FOLLOWERINFO or OBSERVERINFO), and starts the read timeout."""
        assert learning.conn is not None
        learning.connected = True
        learning.last_received_at = self.now
        learning.read_limit = self.init_limit
        self.set_timer("leader-silent", self.now + learning.read_limit)
        info = packets.LearnerInfo(self.sid, packets.PROTOCOL_VERSION, 0)
        kind = OBSERVERINFO if self.role == OBSERVING else FOLLOWERINFO
        self.send_to_leader(kind, zxid_of(self.accepted_epoch, 0), packets.encode_learner_info(info))

    def on_leader_lost(self, learning: LearnerState, reason: str) -> None:
        """Retries a failed dial of the leader with backoff, while time is left. Otherwise starts a new election."""
        if learning.connected:
            learning.conn = None
            self.stop_following("lost the leader: %s" % reason)
            return
        pause = learning.retry_ms * MS
        if self.now + pause >= learning.give_up_at:
            learning.conn = None
            self.stop_following("cannot reach server %d: %s" % (learning.leader, reason))
            return
        self.reached("leader-dial-retried")
        learning.retry_ms = min(2 * learning.retry_ms, RETRY_LONGEST_MS)
        learning.conn = None
        self.set_timer("leader-retry", self.now + pause)

    def on_retry_timer(self) -> None:
        """Dials the leader again, if we are still trying to connect."""
        if self.learning is not None and self.learning.conn is None:
            self.dial_leader(self.learning)

    def on_silence_timer(self) -> None:
        """Stops following if the leader has been silent for the read timeout, or else sets the timer again.

        The timer is not reset with each packet, but checked whenever it could have expired (section 5.8).
        """
        learning = self.learning
        if learning is None or not learning.connected:
            return
        due = learning.last_received_at + learning.read_limit
        if due > self.now:
            self.set_timer("leader-silent", due)
            return
        self.reached("leader-silent")
        self.stop_following("no packet from the leader for %d ms" % (learning.read_limit // MS))

    def stop_following(self, reason: str) -> None:
        """Closes the connection to the leader, and starts a new election."""
        learning = self.learning
        assert learning is not None
        if learning.conn is not None:
            self.out.append(HangUp(learning.conn))
        self.learning = None
        for timer in ("leader-silent", "leader-retry"):
            self.set_timer(timer, None)
        self.on_leaving(learning.leader, self.has_waited_in_vain(learning))
        self.look_for_leader(reason)

    def has_waited_in_vain(self, learning: LearnerState) -> bool:
        """Returns True if the leader has fallen silent, or if we have waited for it and never got to serve.

        A failure that comes at once, such as a reset connection, says little about the leader and is cheap to retry.
        """
        if self.phase == BROADCAST:
            return self.now - learning.last_received_at >= learning.read_limit
        shortest_timeout = min(self.init_limit, CONNECT_BUDGET_MS * MS)
        return self.now - learning.started_at >= shortest_timeout // 2

    def send_to_leader(self, kind: int, zxid: int, data: Optional[bytes] = None) -> None:
        """Sends a quorum packet of type `kind` to the leader."""
        assert self.learning is not None
        assert self.learning.conn is not None
        self.out.append(Send(self.learning.conn, QuorumPacket(kind, zxid, data)))

    # ---- packets ---------------------------------------------------------------------------------------------------

    def on_leader_packet(self, learning: LearnerState, packet: QuorumPacket) -> None:
        """Answers a PING, or dispatches the leader's packet by phase. Stops following on a protocol violation."""
        learning.last_received_at = self.now
        kind = packet.type
        if kind == PING:
            # Null data would kill the handler of a real leader (section 5.8).
            self.send_to_leader(PING, packet.zxid, packets.encode_ping_sessions(learning.sessions))
            return
        try:
            if self.phase == BROADCAST:
                self.on_broadcast_packet(learning, packet)
            elif self.phase == SYNCHRONIZATION:
                self.on_sync_packet(learning, packet)
            elif kind == LEADERINFO:
                self.on_leader_info(learning, epoch_of(packet.zxid))
            else:
                raise LeaderMisbehaved("%s where LEADERINFO belongs" % PACKET_NAMES.get(kind, kind))
        except (LeaderMisbehaved, WireError) as error:
            self.log("ERROR", "Leaving leader %d: %s" % (learning.leader, error))
            self.reached("leader-misbehaved")
            self.stop_following("the leader sent what it cannot send: %s" % error)

    # ---- discovery (section 5.3) -----------------------------------------------------------------------------------

    def on_leader_info(self, learning: LearnerState, epoch: int) -> None:
        """Promises the leader's proposed epoch and replies with ACKEPOCH, or stops following if it is too low."""
        if epoch > MAX_EPOCH:
            raise LeaderMisbehaved("LEADERINFO of epoch %d, above the last one, %d" % (epoch, MAX_EPOCH))
        if not self.may_promise(epoch):
            self.reached("leader-epoch-too-low")
            self.stop_following("Leaders epoch, %d is less than accepted epoch, %d" % (epoch, self.accepted_epoch))
            return
        answer = self.promise_epoch(epoch)
        if answer != -1:
            self.granted = {"epoch": epoch, "to": learning.leader}
        learning.epoch = epoch
        self.phase = SYNCHRONIZATION
        self.report("accepted epoch %d of server %d" % (epoch, learning.leader))
        self.send_to_leader(ACKEPOCH, self.database.last_zxid, packets.encode_int32(answer))

    def may_promise(self, epoch: int) -> bool:
        """Returns True unless `epoch` is below the epoch that we have already accepted."""
        return epoch >= self.accepted_epoch

    def promise_epoch(self, epoch: int) -> int:
        """Stores `epoch` as accepted. Returns the answer for ACKEPOCH: our current epoch, or -1 if already promised."""
        if epoch == self.accepted_epoch:
            self.reached("epoch-answered-minus-one")
            return -1
        self.store_accepted_epoch(epoch)
        return self.current_epoch

    # ---- synchronization (section 5.6) -----------------------------------------------------------------------------

    def on_sync_packet(self, learning: LearnerState, packet: QuorumPacket) -> None:
        """Handles a leader's packet during synchronization. Raises LeaderMisbehaved if it is out of order."""
        kind = packet.type
        if not learning.sync:
            self.on_sync_start(learning, packet)
        elif learning.sync == "SNAP" and learning.stream is None:
            raise LeaderMisbehaved("%s where a snapshot belongs" % PACKET_NAMES.get(kind, kind))
        elif kind in (PROPOSAL, INFORM):
            self.on_sync_txn(learning, packet)
        elif kind == COMMIT:
            learning.commit_to = max(learning.commit_to, packet.zxid)
        elif kind == NEWLEADER and not learning.synced:
            if epoch_of(packet.zxid) != learning.epoch:
                raise LeaderMisbehaved("NEWLEADER of epoch %d, not %s" % (epoch_of(packet.zxid), learning.epoch))
            self.on_new_leader(learning, packet.zxid)
        elif kind == UPTODATE and learning.synced:
            self.on_up_to_date(learning)
        else:
            raise LeaderMisbehaved("%s in the synchronisation" % PACKET_NAMES.get(kind, kind))

    def on_sync_start(self, learning: LearnerState, packet: QuorumPacket) -> None:
        """Handles the DIFF, TRUNC or SNAP that starts synchronization, and notes where our histories agree."""
        kind = packet.type
        if kind not in (DIFF, TRUNC, SNAP):
            raise LeaderMisbehaved("%s where DIFF, TRUNC or SNAP belongs" % PACKET_NAMES.get(kind, kind))
        self.expect_epoch_of(packet.zxid)
        learning.sync = PACKET_NAMES[kind]
        learning.sync_zxid = self.sync_point(kind, packet.zxid)
        learning.commit_to = learning.sync_zxid

    def on_sync_txn(self, learning: LearnerState, packet: QuorumPacket) -> None:
        """Buffers in memory a transaction (PROPOSAL or INFORM) that arrives during synchronization."""
        txn = packets.decode_txn(packet.data)
        self.expect_epoch_of(txn.zxid)
        previous = learning.proposals[-1].zxid if learning.proposals else learning.sync_zxid
        if not learning.synced and txn.zxid <= previous:
            raise LeaderMisbehaved("transaction 0x%x after 0x%x" % (txn.zxid, previous))
        learning.proposals.append(txn)
        if packet.type == INFORM:
            learning.commit_to = max(learning.commit_to, txn.zxid)

    def expect_epoch_of(self, zxid: int) -> None:
        """Raises LeaderMisbehaved if the zxid's epoch is negative or above `MAX_EPOCH`.

        An epoch above the leader's own is allowed, because a planted bug can cause that.
        """
        if not 0 <= epoch_of(zxid) <= MAX_EPOCH:
            raise LeaderMisbehaved("zxid 0x%x is of no epoch" % zxid)

    def sync_point(self, kind: int, zxid: int) -> int:
        """Returns the last zxid that our history shares with the leader's, given its DIFF, TRUNC or SNAP packet.

        Raises LeaderMisbehaved for a TRUNC to a zxid that is not in our history.
        """
        if kind == SNAP:
            return zxid
        last = self.database.last_zxid
        if kind == DIFF:
            # The zxid of a DIFF is the leader's last; what it sends follows the last zxid that we reported.
            return last
        if zxid == last:
            return last
        start = self.database.snapshot_zxid
        if zxid < start and is_epoch_start(start):
            # A ZooKeeper leader labels its snapshot with the start of its epoch, which is not a transaction. Any later
            # leader has the history that this leader began with, and no transaction between that and the epoch's start.
            self.reached("truncation-to-the-start-of-an-epoch")
            return start
        point = self.database.floor(zxid)
        if point is None or zxid > last or (point != zxid and not is_epoch_start(zxid)):
            # To go on from a point that we do not have would leave a hole in our history.
            raise LeaderMisbehaved("TRUNC to 0x%x, which our history does not hold" % zxid)
        self.reached("truncation")
        return point

    def on_snapshot(self, learning: LearnerState, snapshot: SnapshotStream) -> None:
        """Decodes the leader's snapshot and keeps it in memory. Stops following if it is malformed or unexpected."""
        learning.last_received_at = self.now
        if learning.sync != "SNAP" or learning.stream is not None:
            self.stop_following("a snapshot without SNAP")
            return
        try:
            learning.nodes = packets.decode_snapshot(snapshot.stream)
        except WireError as error:
            self.stop_following("the leader's snapshot: %s" % error)
            return
        self.reached("snapshot-sync")
        learning.stream = snapshot.stream

    def on_new_leader(self, learning: LearnerState, zxid: int) -> None:
        """Stores the leader's history, then its epoch, then acknowledges NEWLEADER (ZOOKEEPER-1282, 3911, 4785)."""
        self.adopt_history(learning)
        if epoch_of(zxid) != self.current_epoch:
            self.store_current_epoch(epoch_of(zxid))
        learning.synced = True
        learning.read_limit = self.sync_limit
        self.set_timer("leader-silent", self.now + learning.read_limit)
        self.report("synchronised with server %d by %s" % (learning.leader, learning.sync))
        self.send_to_leader(ACK, zxid)

    def adopt_history(self, learning: LearnerState) -> None:
        """Stores the snapshot and transactions received during synchronization.

        Without a snapshot, our log is truncated only from the point where it differs from the leader's.
        """
        received = learning.proposals
        if learning.stream is not None:
            self.replace(learning.sync_zxid, learning.stream, learning.nodes, tuple(received))
            learning.stream = b""
        else:
            logged = self.database.after(learning.sync_zxid)
            shared = 0
            while shared < len(received) and shared < len(logged) and received[shared] == logged[shared]:
                shared += 1
            if shared < len(logged):
                self.reached("history-differs")
                point = logged[shared - 1].zxid if shared else learning.sync_zxid
                self.truncate(point)
            self.append(tuple(received[shared:]))
        learning.unacked = [txn.zxid for txn in received if txn.zxid > learning.commit_to]
        learning.proposals = []

    def on_up_to_date(self, learning: LearnerState) -> None:
        """Enters the broadcast phase: acknowledges the pending proposals, and applies the committed transactions."""
        assert learning.epoch is not None
        self.phase = BROADCAST
        self.update_election_vote(learning.epoch)
        self.report("serving in epoch %d of server %d" % (learning.epoch, learning.leader))
        self.send_to_leader(ACK, zxid_of(learning.epoch, 0))
        for zxid in learning.unacked:
            self.send_to_leader(ACK, zxid)
        learning.unacked = []
        for txn in learning.proposals:
            self.on_proposal(txn)
        learning.proposals = []
        self.commit(learning, learning.commit_to)

    # ---- broadcast (section 5.7) -----------------------------------------------------------------------------------

    def on_broadcast_packet(self, learning: LearnerState, packet: QuorumPacket) -> None:
        """Handles the leader's PROPOSAL, COMMIT, INFORM or SYNC during the broadcast phase."""
        kind = packet.type
        if kind == PROPOSAL:
            txn = packets.decode_txn(packet.data)
            self.expect_epoch_of(txn.zxid)
            self.on_proposal(txn)
        elif kind == COMMIT:
            self.on_commit(learning, packet.zxid)
        elif kind == INFORM:
            txn = packets.decode_txn(packet.data)
            self.expect_epoch_of(txn.zxid)
            if txn.zxid > self.database.last_zxid:
                self.append((txn,))
            self.commit(learning, txn.zxid)
        elif kind == SYNC:
            self.on_synced(learning)
        elif kind != UPTODATE:
            self.log("WARN", "Unexpected packet from the leader: %s" % PACKET_NAMES.get(kind, kind))

    def on_proposal(self, txn: Txn) -> None:
        """Logs and acknowledges a proposed transaction. A duplicate is only acknowledged.

        Raises LeaderMisbehaved if the transaction is out of order.
        """
        if txn.zxid <= self.database.last_zxid:
            self.reached("proposal-again")
            if self.database.has(txn.zxid):
                self.acknowledge(txn.zxid)
                return
            raise LeaderMisbehaved("transaction 0x%x after 0x%x" % (txn.zxid, self.database.last_zxid))
        self.append((txn,))
        self.acknowledge(txn.zxid)

    def acknowledge(self, zxid: int) -> None:
        """Sends the leader an ACK for `zxid`, unless we are an observer."""
        if self.role != OBSERVING:
            self.send_to_leader(ACK, zxid)

    def on_commit(self, learning: LearnerState, zxid: int) -> None:
        """Commits the transactions up to `zxid`. Raises LeaderMisbehaved if `zxid` is beyond our log."""
        if zxid > self.database.last_zxid:
            # ZooKeeper ends its process here (exit 12); our history is intact, so synchronizing again is enough.
            raise LeaderMisbehaved("COMMIT of 0x%x, which was never proposed to us" % zxid)
        self.commit(learning, zxid)

    def commit(self, learning: LearnerState, zxid: int) -> None:
        """Applies the transactions up to `zxid`, replies to the waiting clients, and compacts the log if needed."""
        learning.commit_to = max(learning.commit_to, zxid)
        self.apply(learning.commit_to, learning.waiting)
        self.compact()

    # ---- our clients -----------------------------------------------------------------------------------------------

    def forward(self, learning: LearnerState, request: ClientRequest) -> None:
        """Forwards a client's request to the leader, or fails it if too many are waiting. It is answered on commit."""
        if len(learning.waiting) >= MAX_WAITING_REQUESTS:
            self.fail(request, packets.CONNECTION_LOSS)
            return
        if request.type == packets.CREATE_SESSION:
            learning.sessions[request.session] = packets.decode_int32(request.payload)
        elif request.type == packets.CLOSE_SESSION:
            learning.sessions.pop(request.session, None)
        learning.waiting.append((request.session, request.cxid, request.type))
        data = packets.encode_request(request.session, request.cxid, request.type, request.payload)
        self.send_to_leader(REQUEST, -1, data)

    def on_synced(self, learning: LearnerState) -> None:
        """Handles the leader's SYNC by replying to the oldest sync request that we forwarded."""
        for at, (session, cxid, kind) in enumerate(learning.waiting):
            if kind == packets.SYNC_OP:
                del learning.waiting[at]
                self.answer_sync(session, cxid)
                return
