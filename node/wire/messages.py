"""The messages between servers: votes on the election port, packets on the quorum port, and their constants.

Two servers talk on two ports.  On the election port a connection begins with an `InitialMessage`, then
carries `Notification`s, each a whole vote.  On the quorum port it carries `QuorumPacket`s, and after a SNAP packet one
`SnapshotStream`.  `node/wire/frames.py` turns messages into bytes and back; here they are values.

1.  The constants are the numbers that ZooKeeper sends.  A number that we do not know is kept, so that it can be logged.
2.  A message is never changed once it exists.

Example, the leader of epoch 6 asks for a promise:  `QuorumPacket(LEADERINFO, 6 << 32, encode_int32(0x10000))`
"""

from __future__ import annotations

from typing import ClassVar, NamedTuple, Optional, Tuple, Union

Address = Tuple[str, int]
"""Host (name or literal, exactly as configured) and port."""

ELECTION = "election"
QUORUM = "quorum"

# Server states as they travel in notifications (FastLeaderElection.buildMsg).
LOOKING = 0
FOLLOWING = 1
LEADING = 2
OBSERVING = 3
STATE_NAMES = ("LOOKING", "FOLLOWING", "LEADING", "OBSERVING")

# Types of QuorumPacket (org.apache.zookeeper.server.quorum.Leader).
REQUEST = 1
PROPOSAL = 2
ACK = 3
COMMIT = 4
PING = 5
REVALIDATE = 6
SYNC = 7
INFORM = 8
NEWLEADER = 10
FOLLOWERINFO = 11
UPTODATE = 12
DIFF = 13
TRUNC = 14
SNAP = 15
OBSERVERINFO = 16
LEADERINFO = 17
ACKEPOCH = 18

PACKET_NAMES = {
    REQUEST: "REQUEST", PROPOSAL: "PROPOSAL", ACK: "ACK", COMMIT: "COMMIT", PING: "PING", REVALIDATE: "REVALIDATE",
    SYNC: "SYNC", INFORM: "INFORM", 9: "COMMITANDACTIVATE", NEWLEADER: "NEWLEADER", FOLLOWERINFO: "FOLLOWERINFO",
    UPTODATE: "UPTODATE", DIFF: "DIFF", TRUNC: "TRUNC", SNAP: "SNAP", OBSERVERINFO: "OBSERVERINFO",
    LEADERINFO: "LEADERINFO", ACKEPOCH: "ACKEPOCH", 19: "INFORMANDACTIVATE",
}  # fmt: skip


class Value:
    """The base class of events, effects, votes and messages, which are compared by class and fields. Never modify one.

    Named tuples would need fewer lines, but take twice as long to create, and a simulated minute creates 15,000.
    """

    __slots__ = ()
    _fields: ClassVar[Tuple[str, ...]] = ()

    def __eq__(self, other: object) -> bool:
        return other.__class__ is self.__class__ and all(getattr(self, f) == getattr(other, f) for f in self._fields)

    def __hash__(self) -> int:
        return hash(tuple([getattr(self, name) for name in self._fields]))

    def __repr__(self) -> str:
        fields = ", ".join(["%s=%r" % (name, getattr(self, name)) for name in self._fields])
        return "%s(%s)" % (self.__class__.__name__, fields)


class InitialMessage(NamedTuple):
    """First message on an election connection, dialer to acceptor (QuorumCnxManager.InitialMessage).

    `version` is -65536 (V1) or -65535 (V2).  A 3.4 dialer sends only its sid: version 0 here, without addresses.
    """

    version: int
    sid: int
    addresses: Tuple[Address, ...]


class Notification(Value):
    """A vote with its sender's state (FastLeaderElection.buildMsg).  The sender is the sid of the connection."""

    _fields = ("state", "leader", "zxid", "round", "peer_epoch", "version", "config")
    __slots__ = _fields

    def __init__(
        self, state: int, leader: int, zxid: int, round: int, peer_epoch: int, version: int, config: Optional[str]
    ) -> None:
        self.state = state
        self.leader = leader
        self.zxid = zxid
        self.round = round
        self.peer_epoch = peer_epoch
        self.version = version
        self.config = config


class QuorumPacket(Value):
    """One packet of the quorum port (Leader, Learner, LearnerHandler); `data` is its undecoded payload."""

    _fields = ("type", "zxid", "data")
    __slots__ = _fields

    def __init__(self, type: int, zxid: int, data: Optional[bytes]) -> None:
        self.type = type
        self.zxid = zxid
        self.data = data


class SnapshotStream(NamedTuple):
    """What follows a SNAP packet on the wire: a whole database, from its session count to its signature."""

    zxid: int
    stream: bytes


Message = Union[InitialMessage, Notification, QuorumPacket, SnapshotStream]


class Txn(NamedTuple):
    """One transaction of the log: TxnHeader's fields, and the record (with any digest) as it travels."""

    zxid: int
    session: int
    cxid: int
    time_ms: int
    type: int
    record: bytes
