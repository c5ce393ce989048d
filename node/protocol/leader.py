"""Leading: discovery, synchronization, broadcast, and knowing when to stop (protocol sections 5.3 to 5.8).

*Discovery.*  A server that won an election is a *prospective* leader: another one may have won it too.

1.  Learners report which epoch they have accepted.  When they and we are a quorum, the new epoch is one above all of
    theirs and ours.  It is on our disk before we send it.
2.  They promise it, and report their history (current epoch, last zxid).  We disconnect a learner whose history is
    ahead of ours.
3.  When those who promised, and we, are a quorum, we are the *established* leader of the epoch.  Any other server that
    tries for it needs one that has promised already, and each server promises an epoch once.
4.  We refuse a learner whose accepted epoch is more than `MAX_EPOCH_JUMP` above ours, and do not step down for it: no
    ensemble fails that many epochs and then elects us.  ZooKeeper believes any number, so one packet can push it to an
    epoch in which no server can follow.  A smaller jump does cause an election (`is_shut_out`).
5.  A voter counts once, however many connections it has, and only voters count.
6.  Each wait for a quorum ends after initLimit.  Then, or when a quorum has become impossible, we give up.

*Synchronization.*

7.  Each learner gets the transactions that it is missing, drops those that we do not have, and then gets NEWLEADER.
8.  When a quorum has acknowledged NEWLEADER, our whole history is committed, and we start to serve.

*Broadcast.*  Each request becomes a transaction, with the next zxid of the epoch.

9.  We send it to all followers (PROPOSAL) and log it.  Each follower acknowledges it once it is on disk.
10. When a quorum has it, and everything before it is committed, we commit it: apply it, send COMMIT to the followers,
    and INFORM to the observers.
11. A request that fails becomes a transaction too, an error, so that its answer arrives in order.
12. A learner receives COMMIT and INFORM only after its UPTODATE: a 3.8 learner that receives one sooner, for what was
    proposed before NEWLEADER, dies of a null dereference (trap 8, ZOOKEEPER-4394).

*Liveness.*

13. Twice a tick we send a PING to each learner, and disconnect those that have been silent for too long.
14. Once a tick we count the voters that are still connected.  Without a quorum we stop leading, and everybody looks for
    a leader: another one may have been elected already.
15. The pings go on while we wait for our disk.  But a write gets no more time than a follower's does, which is
    syncLimit.  After that we disconnect all learners, so that they elect a leader whose disk works.

Example, servers 1 and 3 of three, 3 elected, both at epoch 4 with the same history:

    FOLLOWERINFO(4)  ->  [StoreEpoch("acceptedEpoch", 5), Report, Send(LEADERINFO(5))]
    ACKEPOCH(4, z)   ->  [StoreEpoch("currentEpoch", 5), Report(established), Send(DIFF), Send(NEWLEADER(5))]
    ACK(5<<32)       ->  [Report(broadcast), Send(UPTODATE)]
    a client's write ->  [Send(PROPOSAL), AppendTxns(...)]
    ACK              ->  [Send(COMMIT), Reply]
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Dict, List, Optional, Set, Tuple

from onethrone.node.config import ServerConfig
from onethrone.node.protocol.core import (
    BROADCAST,
    DISCOVERY,
    MAX_EPOCH,
    MS,
    SYNCHRONIZATION,
    epoch_of,
    is_epoch_start,
    zxid_of,
)
from onethrone.node.protocol.election import FINALIZE_WAIT_MS
from onethrone.node.protocol.events import ClientRequest, Durable, HangUp, Send
from onethrone.node.protocol.learner import LearnerLayer
from onethrone.node.protocol.transactions import PendingRequest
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
    LEADING,
    NEWLEADER,
    PACKET_NAMES,
    PING,
    PROPOSAL,
    REQUEST,
    REVALIDATE,
    SNAP,
    SYNC,
    TRUNC,
    UPTODATE,
    QuorumPacket,
    SnapshotStream,
    Txn,
)

DISLOYAL_MS = 500
"""A voter that is still LOOKING after this time (or a tick, if that is longer) does not follow us any more."""
MAX_LEARNERS = 256
"""Above this many learners, refuse servers that are not in the configuration."""
MAX_EPOCH_JUMP = 1 << 16
MAX_OUTSTANDING = 10_000
LAST_COUNTER = 0xFFFFFFFF

# What we wait for from a learner.
ACKEPOCH_DUE = "ACKEPOCH"
QUORUM_DUE = "quorum of ACKEPOCH"
NEWLEADER_ACK_DUE = "ACK of NEWLEADER"
SYNCED = "synced"


@dataclass
class LearnerHandler:
    """The leader's state for one connected learner. `waits_for` says which step of the handshake is next."""

    sid: int
    follower: bool
    """True for a follower, which gets PROPOSAL and COMMIT. False for an observer, which gets INFORM."""
    last_received_at: int
    waits_for: str = ACKEPOCH_DUE
    zxid: int = 0
    """The learner's last zxid, from its ACKEPOCH."""
    forwarding: bool = False
    """Whether the learner has been sent our history, and so gets new transactions."""
    up_to_date: bool = False
    held: List[QuorumPacket] = field(default_factory=list)
    """COMMIT and INFORM packets that are held back until we have sent UPTODATE (trap 8)."""
    unacked: Dict[int, int] = field(default_factory=dict)
    """Proposals that it has not acknowledged: zxid to the time when they were sent."""


@dataclass
class Outstanding:
    """A proposed transaction that is not committed yet, and the voters that have acknowledged it."""

    txn: Txn
    acks: Set[int]


@dataclass
class LeaderState:
    """The state of one attempt to lead. `epoch` is -1 until an accepted epoch is known. Times are in ns."""

    started_at: int
    deadline: int
    own: Tuple[int, int]
    """Our current epoch and last zxid when we were elected."""
    epoch: int = -1
    proposed: bool = False
    """Whether `epoch` is final and has been proposed to the learners."""
    electors: Set[int] = field(default_factory=set)
    """The voters that have reported their accepted epoch."""
    epoch_acks: Dict[int, Tuple[int, int]] = field(default_factory=dict)
    """The voters that have promised our epoch, each with its current epoch and last zxid."""
    minus_one: Set[int] = field(default_factory=set)
    """Voters that had accepted this epoch before, and cannot promise it again."""
    newleader_acks: Set[int] = field(default_factory=set)
    looking: Set[int] = field(default_factory=set)
    """Voters that were LOOKING long after they elected us."""
    handlers: Dict[int, LearnerHandler] = field(default_factory=dict)
    half_ticks: int = 0
    last_proposed: int = 0
    committed: int = 0
    outstanding: Dict[int, Outstanding] = field(default_factory=dict)
    """The uncommitted proposals by zxid, in zxid order."""
    syncs: List[Tuple[int, int, int, int]] = field(default_factory=list)
    """sync requests: (zxid to be committed first, connection or 0 for our own client, session, cxid)."""
    waiting: List[PendingRequest] = field(default_factory=list)
    """Requests of our own clients: (session, cxid, type)."""
    created: Set[str] = field(default_factory=set)
    """Paths whose creation is outstanding."""


class LeaderLayer(LearnerLayer):
    """The layer of a server that leads: it establishes an epoch, synchronizes learners and commits writes."""

    def __init__(self, config: ServerConfig, durable: Durable) -> None:
        super().__init__(config, durable)
        self.leading: Optional[LeaderState] = None
        self.highest_accepted = 0
        """The accepted epoch of a member that could not follow us. Our next epoch must be above it."""

    # ---- learners ----------------------------------------------------------------------------------------------

    def on_learner_lost(self, leading: LeaderState, conn: int, reason: str) -> None:
        """Forgets the learner whose connection has ended, and logs the reason."""
        handler = leading.handlers.pop(conn)
        self.log("WARN", "GOODBYE server %d: %s" % (handler.sid, reason))

    def close(self, leading: LeaderState, conn: int, reason: str) -> None:
        """Closes a learner's connection and forgets the learner. Does nothing if it is already gone."""
        if conn not in leading.handlers:
            return
        self.out.append(HangUp(conn))
        self.on_learner_lost(leading, conn, reason)

    def send(self, conn: int, kind: int, zxid: int, data: Optional[bytes] = None) -> None:
        """Sends a quorum packet of type `kind` on a learner's connection."""
        self.out.append(Send(conn, QuorumPacket(kind, zxid, data)))

    # ---- discovery: the epoch (section 5.3) ------------------------------------------------------------------------

    def lead(self) -> None:
        """Starts the discovery phase as the elected leader, and admits the learners that connected early."""
        own = (self.current_epoch, self.database.last_zxid)
        leading = self.leading = LeaderState(self.now, self.now + self.init_limit, own)
        self.set_timer("leader", self.now + self.tick // 2)
        self.on_accepted_epoch(leading, self.sid, max(self.accepted_epoch, self.highest_accepted))
        # Any of the waiting learners may end the leadership.
        for conn, pending in list(self.pending.items()):
            if pending.held is not None and self.leading is leading:
                self.on_learner(leading, conn, pending.held)

    def on_learner(self, leading: LeaderState, conn: int, packet: QuorumPacket) -> None:
        """Validates a learner's first packet (FOLLOWERINFO or OBSERVERINFO), and admits or refuses the learner."""
        try:
            info = packets.decode_learner_info(packet.data)
        except WireError as error:
            self.refuse(conn, str(error))
            return
        accepted = epoch_of(packet.zxid)
        if info.protocol_version < packets.PROTOCOL_VERSION:
            self.refuse(conn, "protocol version 0x%x of server %d is before 3.4" % (info.protocol_version, info.sid))
        elif info.sid == self.sid:
            self.refuse(conn, "a learner has our own server id %d" % info.sid)
        elif info.config_version > 0:
            self.refuse(conn, "Follower is ahead of the leader (has a later activated configuration)")
        elif self.config.member(info.sid) is None and len(leading.handlers) >= MAX_LEARNERS:
            self.refuse(conn, "too many learners that are not in the configuration")
        elif not -1 <= accepted < MAX_EPOCH:
            self.refuse(conn, "accepted epoch %d of server %d leaves no room for another" % (accepted, info.sid))
        elif accepted > max(self.accepted_epoch, self.highest_accepted) + MAX_EPOCH_JUMP:
            self.reached("epoch-jump-refused")
            self.refuse(
                conn,
                "accepted epoch %d of server %d is more than %d above ours, %d"
                % (accepted, info.sid, MAX_EPOCH_JUMP, self.accepted_epoch),
            )
        else:
            del self.pending[conn]
            self.add_learner(leading, conn, LearnerHandler(info.sid, packet.type == FOLLOWERINFO, self.now), accepted)

    def add_learner(self, leading: LeaderState, conn: int, handler: LearnerHandler, accepted: int) -> None:
        """Registers a learner in place of any older connection from it, and starts its epoch handshake.

        Steps down instead if the learner's `accepted` epoch is above the epoch that we have already proposed.
        """
        for older in [c for c, h in leading.handlers.items() if h.sid == handler.sid]:
            self.reached("learner-came-again")
            self.close(leading, older, "server %d came again" % handler.sid)
        leading.handlers[conn] = handler
        leading.looking.discard(handler.sid)
        if not leading.proposed:
            self.on_accepted_epoch(leading, handler.sid, accepted)
        elif self.is_shut_out(leading, handler.sid, accepted):
            self.reached("epoch-too-low-for-a-member")
            self.highest_accepted = accepted
            self.stop_leading(
                "server %d has accepted epoch %d, and cannot follow us in epoch %d"
                % (handler.sid, accepted, leading.epoch)
            )
        else:
            self.send_leader_info(leading, conn)

    def is_shut_out(self, leading: LeaderState, sid: int, accepted: int) -> bool:
        """Returns True if `sid` is a cluster member whose `accepted` epoch is above ours, so it cannot follow us.

        That happens after a failed attempt to lead. ZooKeeper shuts such a server out for as long as the leader lasts.
        We hold one more election instead, and choose an epoch above every accepted epoch.
        """
        return accepted > leading.epoch and self.config.member(sid) is not None

    def on_accepted_epoch(self, leading: LeaderState, sid: int, accepted: int) -> None:
        """Raises our new epoch above a server's accepted epoch, and proposes it once a quorum has reported.

        This is ZooKeeper's getEpochToPropose.
        """
        if self.config.member(sid) is not None and accepted >= leading.epoch:
            leading.epoch = self.epoch_above(accepted)
        if sid in self.voters:
            leading.electors.add(sid)
        if self.is_quorum_with_us(leading.electors):
            self.propose_epoch(leading)

    def epoch_above(self, accepted: int) -> int:
        """Returns the next epoch after `accepted`. An equal epoch would be unsafe (ZOOKEEPER-1343)."""
        return accepted + 1

    def is_quorum_with_us(self, sids: Set[int]) -> bool:
        """Returns True if `sids` is a quorum that includes this server, as discovery requires (ZOOKEEPER-1270)."""
        return self.sid in sids and self.is_quorum(sids)

    def propose_epoch(self, leading: LeaderState) -> None:
        """Stores the new epoch as accepted, then proposes it to all learners, in that order (ZOOKEEPER-1291).

        Steps down instead if the epoch would exceed `MAX_EPOCH`.
        """
        if leading.epoch > MAX_EPOCH:
            self.stop_leading("epoch %d would be above the last one, %d" % (leading.epoch, MAX_EPOCH))
            return
        leading.proposed = True
        leading.deadline = self.now + self.init_limit
        self.store_accepted_epoch(leading.epoch)
        self.granted = {"epoch": leading.epoch, "to": self.sid}
        self.report("a quorum told its accepted epochs; proposing %d" % leading.epoch)
        for conn in leading.handlers:
            self.send_leader_info(leading, conn)
        self.on_epoch_ack(leading, self.sid, *leading.own)

    def send_leader_info(self, leading: LeaderState, conn: int) -> None:
        """Sends LEADERINFO, which proposes our epoch, to one learner."""
        data = packets.encode_int32(packets.PROTOCOL_VERSION)
        self.out.append(Send(conn, QuorumPacket(LEADERINFO, zxid_of(leading.epoch, 0), data)))

    # ---- discovery: the promises -----------------------------------------------------------------------------------

    def on_ack_epoch(self, leading: LeaderState, conn: int, handler: LearnerHandler, packet: QuorumPacket) -> None:
        """Handles a learner's ACKEPOCH: counts its promise, or synchronizes it if we are already established.

        Disconnects a learner that sends another packet, or whose history is ahead of ours during discovery.
        """
        if packet.type != ACKEPOCH:
            self.close(leading, conn, "%s is not ACKEPOCH" % PACKET_NAMES.get(packet.type, packet.type))
            return
        epoch = packets.decode_int32(packet.data)
        established = self.phase != DISCOVERY
        if not established and epoch != -1 and self.is_ahead(leading, epoch, packet.zxid):
            self.reached("follower-ahead")
            self.close(leading, conn, "Follower is ahead of the leader, leader summary: %d, 0x%x" % leading.own)
            return
        handler.zxid = packet.zxid
        handler.waits_for = QUORUM_DUE
        if established:
            self.synchronize(leading, conn, handler)
        elif epoch == -1:
            self.on_already_promised(leading, handler)
        else:
            self.on_epoch_ack(leading, handler.sid, epoch, packet.zxid)

    def is_ahead(self, leading: LeaderState, epoch: int, zxid: int) -> bool:
        """Returns True if a learner with this epoch and last zxid has a newer history than ours.

        This is ZooKeeper's StateSummary.isMoreRecentThan.
        """
        return (epoch, zxid) > leading.own

    def on_already_promised(self, leading: LeaderState, handler: LearnerHandler) -> None:
        """Handles an ACKEPOCH of -1: the learner had promised this epoch before, so it does not count.

        ZooKeeper waits for other learners until initLimit ends. We step down at once if the connected servers are a
        quorum only with such learners, because all of them will be able to promise the next epoch.
        """
        if handler.sid not in self.voters or handler.sid in leading.epoch_acks:  # that promise arrived, and counts
            return
        leading.minus_one.add(handler.sid)
        connected = {self.sid} | {h.sid for h in leading.handlers.values()}
        if self.is_quorum(connected) and not self.is_quorum(connected - leading.minus_one):
            self.reached("epoch-burnt")
            self.stop_leading("epoch %d was promised before, by servers that we need" % leading.epoch)

    def on_epoch_ack(self, leading: LeaderState, sid: int, epoch: int, zxid: int) -> None:
        """Counts a voter's promise of our epoch, and establishes the leadership at a quorum (waitForEpochAck)."""
        if sid in self.voters and zxid != -1:
            leading.epoch_acks[sid] = (epoch, zxid)
        if self.is_quorum_with_us(set(leading.epoch_acks)):
            self.establish(leading)

    def establish(self, leading: LeaderState) -> None:
        """Becomes the established leader: stores the current epoch, and synchronizes the waiting learners."""
        self.store_current_epoch(leading.epoch)
        self.phase = SYNCHRONIZATION
        leading.deadline = self.now + self.init_limit
        leading.newleader_acks.add(self.sid)
        leading.committed = self.database.last_zxid
        leading.last_proposed = max(leading.committed, zxid_of(leading.epoch, 0))
        evidence = {
            "votes": sorted(leading.epoch_acks),
            "epoch_acks": {str(sid): list(ack) for sid, ack in sorted(leading.epoch_acks.items())},
            "own": list(leading.own),
            "electors": sorted(leading.electors),
        }
        self.report("a quorum promised epoch %d" % leading.epoch, evidence)
        for conn, handler in leading.handlers.items():
            if handler.waits_for == QUORUM_DUE:
                self.synchronize(leading, conn, handler)
        if self.is_quorum(leading.newleader_acks):
            self.begin_service(leading)

    def on_looking_while_leading(self, sid: int) -> None:
        """Notes a voter that is still LOOKING long after our election, and so will not follow (ZOOKEEPER-3109).

        If there is no quorum without such voters, we elect again rather than wait for them until initLimit ends.
        """
        leading = self.leading
        if leading is None or self.phase == BROADCAST:
            return
        if self.now - leading.started_at < max(DISLOYAL_MS * MS, self.tick):
            return
        if any(handler.sid == sid for handler in leading.handlers.values()):
            return
        leading.looking.add(sid)
        if not self.is_quorum(self.voters - leading.looking):
            self.reached("disloyal-voters")
            self.stop_leading("Quit leading due to voter changed mind.", {"looking": sorted(leading.looking)})

    # ---- synchronization (section 5.5) -----------------------------------------------------------------------------

    def synchronize(self, leading: LeaderState, conn: int, handler: LearnerHandler) -> None:
        """Sends a learner the packets that make its history equal to ours, then NEWLEADER (syncFollower)."""
        handler.last_received_at = self.now
        # The learner may now truncate what it acknowledged earlier, so those acknowledgments no longer count.
        for outstanding in leading.outstanding.values():
            outstanding.acks.discard(handler.sid)
        kind, zxid = self.choose_sync(leading, handler.zxid)
        self.send(conn, kind, zxid)
        if kind == SNAP:
            self.out.append(Send(conn, SnapshotStream(zxid, packets.encode_snapshot(self.database.nodes))))
        elif kind == DIFF:
            zxid = handler.zxid
        for txn in self.database.after(zxid):
            if txn.zxid <= leading.committed:
                self.send(conn, PROPOSAL, txn.zxid, packets.encode_txn(txn))
                self.send(conn, COMMIT, txn.zxid)
            elif handler.follower:
                self.send_proposal(conn, handler, txn, packets.encode_txn(txn))
        handler.forwarding = True
        handler.waits_for = NEWLEADER_ACK_DUE
        self.send(conn, NEWLEADER, zxid_of(leading.epoch, 0), self.config_text.encode())

    def choose_sync(self, leading: LeaderState, theirs: int) -> Tuple[int, int]:
        """Returns the packet type (DIFF, TRUNC or SNAP) and zxid that start the sync of a learner at zxid `theirs`.

        This follows the table in section 5.5. A snapshot holds only committed transactions. Before we serve, that is
        less than our whole history, and the rest is sent after the snapshot.
        """
        history, last = self.database, leading.committed
        processed = leading.last_proposed if not leading.outstanding and self.phase == BROADCAST else last
        if theirs in (last, processed):
            return DIFF, theirs
        epoch_start = is_epoch_start(theirs)
        if theirs > last:
            return (SNAP, history.committed_zxid) if epoch_start else (TRUNC, last)
        point = history.floor(theirs)
        if point is None:
            return SNAP, history.committed_zxid
        if point == theirs or epoch_start:
            return DIFF, last
        if epoch_of(point) == epoch_of(theirs):
            return TRUNC, point
        return SNAP, history.committed_zxid

    def on_newleader_ack(self, leading: LeaderState, conn: int, handler: LearnerHandler, packet: QuorumPacket) -> None:
        """Counts a learner's ACK of NEWLEADER, and starts to serve at a quorum. A late learner gets UPTODATE."""
        if packet.type != ACK:
            name = PACKET_NAMES.get(packet.type, packet.type)
            self.close(leading, conn, "Next packet was supposed to be an ACK, but received packet: %s" % name)
            return
        handler.waits_for = SYNCED
        if packet.zxid != zxid_of(leading.epoch, 0):
            self.log("ERROR", "NEWLEADER ACK from sid: %d is from a different epoch" % handler.sid)
        elif handler.sid in self.voters:
            leading.newleader_acks.add(handler.sid)
        if self.phase == BROADCAST:
            self.bring_up_to_date(conn, handler)
        elif self.is_quorum(leading.newleader_acks):
            self.begin_service(leading)

    def begin_service(self, leading: LeaderState) -> None:
        """Enters the broadcast phase: commits our whole history, and sends UPTODATE to the synchronized learners."""
        self.phase = BROADCAST
        self.update_election_vote(leading.epoch)
        self.database.commit(leading.committed)
        evidence = {"newleader_acks": sorted(leading.newleader_acks)}
        self.report("a quorum is synchronised; serving in epoch %d" % leading.epoch, evidence)
        for conn, handler in leading.handlers.items():
            if handler.waits_for == SYNCED:
                self.bring_up_to_date(conn, handler)

    def bring_up_to_date(self, conn: int, handler: LearnerHandler) -> None:
        """Sends UPTODATE to a learner, followed by the commits that were held back for it."""
        self.send(conn, UPTODATE, -1)
        handler.up_to_date = True
        handler.last_received_at = self.now
        # The learner acknowledges earlier proposals only after UPTODATE, so their timeouts start now.
        handler.unacked = dict.fromkeys(handler.unacked, self.now)
        held, handler.held = handler.held, []
        for packet in held:
            self.out.append(Send(conn, packet))

    # ---- broadcast (section 5.7) -----------------------------------------------------------------------------------

    def submit(self, leading: LeaderState, request: packets.ForwardedRequest, time_ms: int) -> bool:
        """Turns a request into a transaction and proposes it.

        Returns False if too many transactions are outstanding, or if the epoch has no zxid left, in which case we step
        down.
        """
        if len(leading.outstanding) >= MAX_OUTSTANDING:
            return False
        zxid = leading.last_proposed + 1
        if zxid & LAST_COUNTER == LAST_COUNTER:
            self.reached("zxid-rollover")
            self.stop_leading("zxid lower 32 bits have rolled over, forcing re-election, and therefore new epoch start")
            return False
        type_, record = self.prepare(leading, request.type, request.payload)
        self.propose_txn(leading, Txn(zxid, request.session, request.cxid, time_ms, type_, record))
        return True

    def prepare(self, leading: LeaderState, kind: int, payload: bytes) -> Tuple[int, bytes]:
        """Returns the type and record of the transaction for a request; an ERROR transaction if it is invalid.

        Also reserves the path of a create. This is the supported part of ZooKeeper's PrepRequestProcessor.
        """
        if kind == packets.CREATE_SESSION:
            return kind, payload
        if kind == packets.CLOSE_SESSION:
            return kind, packets.encode_int32(0)
        if kind not in (packets.CREATE, packets.CREATE2):
            return packets.ERROR, packets.encode_error_txn(packets.UNIMPLEMENTED)
        try:
            create = packets.decode_create_request(payload)
        except WireError:
            return packets.ERROR, packets.encode_error_txn(packets.MARSHALLING_ERROR)
        error = self.create_error(leading, create)
        if error:
            return packets.ERROR, packets.encode_error_txn(error)
        leading.created.add(create.path)
        return kind, packets.encode_create_txn(packets.CreateTxn(create.path, create.data))

    def create_error(self, leading: LeaderState, create: packets.CreateRequest) -> int:
        """Returns the ZooKeeper error code for a create request, or OK (0) if the node can be created."""
        path, nodes = create.path, self.database.nodes
        if create.flags:
            return packets.UNIMPLEMENTED
        if not path.startswith("/") or path.endswith("/") or "//" in path or "\0" in path:
            return packets.BAD_ARGUMENTS
        parent = path.rpartition("/")[0] or "/"
        if parent not in nodes and parent not in leading.created:
            return packets.NO_NODE
        if path in nodes or path in leading.created:
            return packets.NODE_EXISTS
        return packets.OK

    def propose_txn(self, leading: LeaderState, txn: Txn) -> None:
        """Sends a transaction to all followers, logs it, and counts our own acknowledgment."""
        leading.last_proposed = txn.zxid
        leading.outstanding[txn.zxid] = Outstanding(txn, set())
        data = packets.encode_txn(txn)
        for conn, handler in leading.handlers.items():
            if handler.forwarding and handler.follower:
                self.send_proposal(conn, handler, txn, data)
        self.append((txn,))
        self.on_ack(leading, self.sid, txn.zxid)

    def send_proposal(self, conn: int, handler: LearnerHandler, txn: Txn, data: bytes) -> None:
        """Sends a PROPOSAL with the encoded transaction `data` to one follower, and starts its ACK timeout."""
        handler.unacked[txn.zxid] = self.now
        self.send(conn, PROPOSAL, txn.zxid, data)

    def on_ack(self, leading: LeaderState, sid: int, zxid: int) -> None:
        """Counts a voter's ACK of a proposal, and commits the proposals that have a quorum, in zxid order."""
        outstanding = leading.outstanding.get(zxid)
        if outstanding is None or sid not in self.voters:
            return
        outstanding.acks.add(sid)
        while leading.outstanding:
            first = next(iter(leading.outstanding))
            oldest = leading.outstanding[first]
            if not self.is_quorum(oldest.acks):
                return
            del leading.outstanding[first]
            self.commit_txn(leading, oldest.txn)

    def commit_txn(self, leading: LeaderState, txn: Txn) -> None:
        """Commits a transaction: notifies the learners, applies it, and replies to the waiting clients."""
        leading.committed = txn.zxid
        commit = QuorumPacket(COMMIT, txn.zxid, None)
        inform: Optional[QuorumPacket] = None
        for conn, handler in leading.handlers.items():
            if not handler.forwarding:
                continue
            if handler.follower:
                packet = commit
            else:
                if inform is None:  # encoded at most once, and only if there is an observer
                    inform = QuorumPacket(INFORM, txn.zxid, packets.encode_txn(txn))
                packet = inform
            if handler.up_to_date:
                self.out.append(Send(conn, packet))
            else:
                self.reached("commit-held")
                handler.held.append(packet)
        if txn.type in (packets.CREATE, packets.CREATE2):
            leading.created.discard(packets.decode_create_txn(txn.record).path)
        self.apply(txn.zxid, leading.waiting)
        self.answer_syncs(leading)
        self.compact()

    def serve(self, leading: LeaderState, request: ClientRequest) -> None:
        """Handles a write or sync request from a client that is connected to the leader itself."""
        session, cxid, kind = request.session, request.cxid, request.type
        if kind == packets.SYNC_OP:
            leading.syncs.append((self.last_outstanding(leading), 0, session, cxid))
            self.answer_syncs(leading)
            return
        leading.waiting.append((session, cxid, kind))
        if not self.submit(
            leading, packets.ForwardedRequest(session, cxid, kind, request.payload), request.wall_time_ms
        ):
            leading.waiting.remove((session, cxid, kind))
            self.fail(request, packets.CONNECTION_LOSS)

    def last_outstanding(self, leading: LeaderState) -> int:
        """Returns the zxid of the newest uncommitted proposal, or 0 if there is none."""
        return next(reversed(leading.outstanding)) if leading.outstanding else 0

    def answer_syncs(self, leading: LeaderState) -> None:
        """Answers the sync requests for which all earlier proposals are now committed."""
        while leading.syncs and leading.syncs[0][0] <= leading.committed:
            _, conn, session, cxid = leading.syncs.pop(0)
            if conn == 0:
                self.answer_sync(session, cxid)
            elif conn in leading.handlers:
                self.send(conn, SYNC, 0)

    def on_request(self, leading: LeaderState, conn: int, packet: QuorumPacket) -> None:
        """Handles a client request that a learner forwarded. Disconnects the learner if too many are outstanding."""
        request = packets.decode_request(packet.data)
        if request.type == packets.SYNC_OP and len(leading.syncs) < MAX_OUTSTANDING:
            leading.syncs.append((self.last_outstanding(leading), conn, request.session, request.cxid))
            self.answer_syncs(leading)
        elif request.type == packets.SYNC_OP or not self.submit(leading, request, 0):
            self.close(leading, conn, "too many transactions are outstanding")

    # ---- packets of learners ---------------------------------------------------------------------------------------

    def on_learner_packet(self, leading: LeaderState, conn: int, packet: QuorumPacket) -> None:
        """Dispatches a learner's packet by the state of its handshake. Disconnects it on a bad packet."""
        handler = leading.handlers[conn]
        handler.last_received_at = self.now
        try:
            if handler.waits_for == SYNCED:
                self.on_synced_packet(leading, conn, handler, packet)
            elif handler.waits_for == ACKEPOCH_DUE:
                self.on_ack_epoch(leading, conn, handler, packet)
            elif handler.waits_for == NEWLEADER_ACK_DUE:
                self.on_newleader_ack(leading, conn, handler, packet)
            else:
                self.close(leading, conn, "%s before its time" % PACKET_NAMES.get(packet.type, packet.type))
        except WireError as error:
            self.close(leading, conn, str(error))

    def on_synced_packet(self, leading: LeaderState, conn: int, handler: LearnerHandler, packet: QuorumPacket) -> None:
        """Handles a PING, ACK, REQUEST or REVALIDATE from a learner that has acknowledged NEWLEADER."""
        kind = packet.type
        if kind == PING:
            return
        if kind == ACK:
            if packet.zxid & LAST_COUNTER:  # a counter of 0 acknowledges UPTODATE, not a transaction
                handler.unacked.pop(packet.zxid, None)
                self.on_ack(leading, handler.sid, packet.zxid)
        elif kind == REQUEST and self.phase == BROADCAST:
            self.on_request(leading, conn, packet)
        elif kind == REVALIDATE:
            # Sessions live with the server that the client is connected to: any of them is valid here.
            self.send(conn, REVALIDATE, packet.zxid, (packet.data or b"")[:8] + b"\1")
        else:
            self.log("WARN", "unexpected quorum packet %s from %d" % (PACKET_NAMES.get(kind, kind), handler.sid))

    # ---- liveness (section 5.8) ------------------------------------------------------------------------------------

    def on_leader_timer(self) -> None:
        """Runs twice a tick: drops silent learners, pings the others, and steps down if we have no quorum.

        Before the broadcast phase, the quorum has until the phase's deadline. From then on, it is checked once a tick.
        """
        leading = self.leading
        if leading is None:
            return
        self.set_timer("leader", self.now + self.tick // 2)
        self.drop_silent_learners(leading)
        ping = QuorumPacket(PING, leading.last_proposed, None)
        for conn, handler in leading.handlers.items():
            if handler.forwarding:
                self.out.append(Send(conn, ping))
        leading.half_ticks += 1
        if self.phase != BROADCAST:
            if leading.deadline <= self.now:
                self.reached("no-quorum-in-time")
                self.stop_leading(self.timeout_reason(leading))
        elif leading.half_ticks % 2 == 0:
            self.check_quorum(leading)

    def on_disk_busy(self, since: int) -> None:
        """Pings the learners while a write is in progress, or disconnects them once it has taken syncLimit.

        Until we serve, there is nothing to do: the learners give us initLimit for each step of the handshake.
        """
        leading = self.leading
        if leading is None or self.phase != BROADCAST:
            return
        if self.now - since < self.sync_limit:
            for conn, handler in leading.handlers.items():
                if handler.waits_for == SYNCED:
                    self.send(conn, PING, leading.last_proposed)
        elif leading.handlers:
            self.reached("disk-hangs")
            for conn in list(leading.handlers):
                self.close(leading, conn, "our disk has not finished a write in %d ms" % ((self.now - since) // MS))
            # The quorum check makes us step down.  It waits until the others have voted, or we might win again.
            self.set_timer("leader", self.now + 2 * FINALIZE_WAIT_MS * MS)

    def timeout_reason(self, leading: LeaderState) -> str:
        """Returns the message that says which wait for a quorum has timed out."""
        if self.phase == SYNCHRONIZATION:
            sids = sorted(leading.newleader_acks)
            return "Waiting for a quorum of followers, only synced with sids: %s" % sids
        awaited = "epoch to be acked by quorum" if leading.proposed else "epoch from quorum"
        return "Timeout while waiting for %s" % awaited

    def drop_silent_learners(self, leading: LeaderState) -> None:
        """Disconnects the learners that have been silent, or have not acknowledged a proposal, for too long."""
        for conn, handler in list(leading.handlers.items()):
            # Before UPTODATE a 3.8 learner answers no PING.
            limit = self.sync_limit if handler.up_to_date else self.init_limit
            if handler.last_received_at + limit <= self.now and handler.waits_for != QUORUM_DUE:
                self.reached("learner-silent")
                self.close(leading, conn, "silent for %d ms" % ((self.now - handler.last_received_at) // MS))
            elif handler.up_to_date and self.is_ack_overdue(handler):
                self.reached("transaction-timeout")
                self.close(leading, conn, "Closing connection to peer due to transaction timeout.")

    def is_ack_overdue(self, handler: LearnerHandler) -> bool:
        """Returns True if the learner has left a proposal unacknowledged for syncLimit or longer."""
        if not handler.unacked:
            return False
        oldest_sent_at = next(iter(handler.unacked.values()))
        return oldest_sent_at + self.sync_limit <= self.now

    def check_quorum(self, leading: LeaderState) -> None:
        """Steps down if the synchronized voters are no longer a quorum."""
        synced = self.synced_servers(leading)
        if not self.still_leads(synced):
            self.reached("quorum-lost-while-leading")
            reason = "Not sufficient followers synced, only synced with sids: %s" % sorted(synced)
            self.stop_leading(reason, {"synced": sorted(synced)})

    def still_leads(self, synced: Set[int]) -> bool:
        """Returns True if the responsive servers `synced` are a quorum. If not, another server may be leader by now."""
        return self.is_quorum(synced)

    def synced_servers(self, leading: LeaderState) -> Set[int]:
        """Returns the sids of this server and of all voters that have acknowledged NEWLEADER.

        ZooKeeper also counts those in their handshake. On lossy links, some always are, and no write is committed.
        """
        synced = (handler.sid for handler in leading.handlers.values() if handler.waits_for == SYNCED)
        return {self.sid} | {sid for sid in synced if sid in self.voters}

    # ---- the end ---------------------------------------------------------------------------------------------------

    def stop_leading(self, reason: str, evidence: Optional[Dict[str, List[int]]] = None) -> None:
        """Steps down and starts an election. Closes all learner connections, so the learners do the same at once."""
        leading = self.leading
        if leading is None or self.role != LEADING:
            return
        for conn in leading.handlers:
            self.out.append(HangUp(conn))
        leading.handlers = {}
        self.leading = None
        self.set_timer("leader", None)
        self.look_for_leader(reason, evidence)
