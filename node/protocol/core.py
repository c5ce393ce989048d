"""The bottom layer of a server: time, effects, timers, durable epochs, and the reports of state transitions.

A server is one object, built in layers.  Each layer is a class that adds its state and its rules to the one before:

    Core <- ConnectionLayer <- ElectionLayer <- TransactionLayer <- LearnerLayer <- LeaderLayer <- Server

A layer never calls a higher layer, except for the few abstract methods that it declares. Each rule of the protocol is
a method, and a planted bug is a subclass of `Server` that overrides such a method.

The state of a server is `vars(server)`: plain data that can be copied, compared and printed.
"""

from __future__ import annotations

from typing import Any, ClassVar, Collection, Dict, List, Optional, Tuple

from onethrone.node.config import ServerConfig
from onethrone.node.protocol.database import Database
from onethrone.node.protocol.events import Durable, Effect, Log, Reached, Report, SetTimer, StoreEpoch
from onethrone.node.protocol.quorums import Verifier, verifier
from onethrone.node.protocol.votes import Vote
from onethrone.node.wire.messages import LOOKING, STATE_NAMES

MS = 1_000_000
"""Nanoseconds in a millisecond."""

INT64_MIN = -(1 << 63)

MAX_EPOCH = (1 << 31) - 2
"""The highest epoch: ACKEPOCH and the upper half of a zxid both hold it as a signed 32-bit number."""

DISCOVERY = "discovery"
SYNCHRONIZATION = "synchronization"
BROADCAST = "broadcast"
ELECTION_PHASE = "election"

# What a planted bug may fail to sync (`Core.unsynced`).  The kernel writes it within half a minute.
UNSYNCED_EPOCHS = "epochs"  # the epoch files
UNSYNCED_LOG = "log"  # appends to the transaction log
UNSYNCED_DIRECTORY = "directory"  # the names of files that replace others


def epoch_of(zxid: int) -> int:
    """Returns the epoch of a zxid, which is its upper 32 bits."""
    return zxid >> 32


def zxid_of(epoch: int, counter: int) -> int:
    """Returns the zxid that consists of this epoch and this transaction counter."""
    return (epoch << 32) | counter


def is_epoch_start(zxid: int) -> bool:
    """Returns True if the zxid's counter is 0. That marks the start of an epoch, and is never a transaction."""
    return zxid == zxid_of(epoch_of(zxid), 0)


class Core:
    """The state that all layers of a server share. `role` is LOOKING, LEADING, etc., and `phase` is the ZAB phase."""

    unsynced: ClassVar[Tuple[str, ...]] = ()
    """Which writes are not synced for this server (UNSYNCED_*).  Only planted bugs have any."""

    def __init__(self, config: ServerConfig, durable: Durable) -> None:
        self.config = config
        self.sid = config.sid
        self.verifier: Verifier = verifier(config)
        self.voters = config.voters
        self.is_voter = self.sid in self.voters
        self.tick = config.tick_ms * MS
        self.init_limit = config.init_limit * self.tick
        self.sync_limit = config.sync_limit * self.tick
        self.now = 0
        self.out: List[Effect] = []
        self.timers: Dict[str, int] = {}
        self.next_conn = 1
        self.database = Database(durable)
        self.accepted_epoch, self.current_epoch = self.recovered_epochs(durable)
        self.role = LOOKING
        self.phase = ELECTION_PHASE
        self.round = 0
        self.granted: Optional[Dict[str, int]] = None
        """The last `epoch` that this process granted, and `to` whom.  The disk holds only the epoch."""
        self.reported: Dict[str, Any] = {}

    def recovered_epochs(self, durable: Durable) -> Tuple[int, int]:
        """Returns the accepted epoch and the current epoch to start with, given the contents of the disk."""
        return durable.accepted_epoch, durable.current_epoch

    # ---- quorums ---------------------------------------------------------------------------------------------------

    def is_quorum(self, sids: Collection[int]) -> bool:
        """Returns True if `sids` contains a quorum of voters. Non-voters in it do not count."""
        return self.verifier.is_quorum(sids)

    # ---- effects ---------------------------------------------------------------------------------------------------

    def new_conn(self) -> int:
        """Returns a new id, always odd, for an outgoing connection."""
        # The driver gives even ids to accepted connections, so the two never collide.
        conn = self.next_conn
        self.next_conn += 2
        return conn

    def set_timer(self, name: str, due: Optional[int]) -> None:
        """Sets the timer `name` to fire at `due` (ns), or cancels it if `due` is None. Emits an effect only on a
        change.
        """
        if due is None:
            if self.timers.pop(name, None) is None:
                return
        elif self.timers.get(name) == due:
            return
        else:
            self.timers[name] = due
        self.out.append(SetTimer(name, due))

    def reached(self, point: str) -> None:
        """Emits an effect that marks a rare branch of the protocol as executed, for coverage tests."""
        self.out.append(Reached(point))

    def log(self, level: str, text: str) -> None:
        """Emits an effect that writes a line to the server's log."""
        self.out.append(Log(level, text))

    # ---- epochs: on disk first, then in memory (protocol section 4.2) ----------------------------------------------

    def store_accepted_epoch(self, epoch: int) -> None:
        """Sets the accepted epoch (the highest that we have promised), on disk and in memory."""
        self.out.append(StoreEpoch("acceptedEpoch", epoch))
        self.accepted_epoch = epoch

    def store_current_epoch(self, epoch: int) -> None:
        """Sets the current epoch (that of the leader whose history we hold), on disk and in memory."""
        self.out.append(StoreEpoch("currentEpoch", epoch))
        self.current_epoch = epoch

    # ---- reports ---------------------------------------------------------------------------------------------------

    def state(self) -> Dict[str, Any]:
        """Returns this server's state as the value of a history's `state` op, without evidence and reason."""
        vote = self.reported_vote()
        epoch, established = self.reported_epoch()
        return {
            "sid": self.sid,
            "role": STATE_NAMES[self.role],
            "phase": self.phase,
            "round": self.round,
            "vote": {"leader": vote.leader, "zxid": vote.zxid, "round": vote.round, "epoch": vote.epoch},
            "leader": None if self.role == LOOKING else vote.leader,
            "accepted_epoch": self.accepted_epoch,
            "current_epoch": self.current_epoch,
            "last_zxid": self.database.last_zxid,
            "epoch": epoch,
            "established": established,
        }

    def report(self, reason: str, evidence: Optional[Dict[str, Any]] = None) -> None:
        """Emits a `Report` of the server's state with the reason for it, unless the state is unchanged."""
        state = self.state()
        if state == self.reported:
            return
        self.reported = state
        self.out.append(Report({**state, "evidence": evidence or {}, "reason": reason}, self.granted))

    # ---- provided by higher layers ---------------------------------------------------------------------------------

    def reported_vote(self) -> Vote:
        """Returns the vote to include in state reports."""
        raise NotImplementedError

    def reported_epoch(self) -> Tuple[Optional[int], bool]:
        """Returns the epoch that we lead or follow (None until known), and whether we are its established leader."""
        raise NotImplementedError
