"""The bottom layer of a server: time, effects, timers, durable epochs, and the reports of state transitions.

A server is one object, built in layers.  Each layer is a class that adds its state and its rules to the one before:

    Core <- ConnectionLayer <- ElectionLayer <- TransactionLayer <- LearnerLayer <- LeaderLayer <- Server

A layer calls nothing of a higher one, except the few methods that it declares at its top.  A rule is a method, and a
planted bug is a subclass of `Server` that overrides one.

The state of a server is `vars(server)`: plain data that can be copied, compared and printed.
"""

from __future__ import annotations

from typing import Any, ClassVar, Collection, Dict, List, Optional, Tuple

from onethrone.node.config import Config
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
    return zxid >> 32


def zxid_of(epoch: int, counter: int) -> int:
    return (epoch << 32) | counter


def is_epoch_start(zxid: int) -> bool:
    """Is `zxid` the point at which an epoch begins?  No transaction has it: their counters begin at 1."""
    return zxid == zxid_of(epoch_of(zxid), 0)


class Core:
    """State shared by all layers.  `role` is a server state as notifications carry it, `phase` a ZAB state."""

    unsynced: ClassVar[Tuple[str, ...]] = ()
    """Which writes are not synced for this server (UNSYNCED_*).  Only planted bugs have any."""

    def __init__(self, config: Config, durable: Durable) -> None:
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
        """Accepted and current epoch of a server that starts, from its disk."""
        return durable.accepted_epoch, durable.current_epoch

    # ---- quorums ---------------------------------------------------------------------------------------------------

    def is_quorum(self, sids: Collection[int]) -> bool:
        """Whether `sids` holds a quorum of voters; others in it do not count."""
        return self.verifier.is_quorum(sids)

    # ---- effects ---------------------------------------------------------------------------------------------------

    def new_conn(self) -> int:
        conn = self.next_conn
        self.next_conn += 2
        return conn

    def set_timer(self, name: str, due: Optional[int]) -> None:
        if due is None:
            if self.timers.pop(name, None) is None:
                return
        elif self.timers.get(name) == due:
            return
        else:
            self.timers[name] = due
        self.out.append(SetTimer(name, due))

    def reached(self, point: str) -> None:
        self.out.append(Reached(point))

    def log(self, level: str, text: str) -> None:
        self.out.append(Log(level, text))

    # ---- epochs: on disk first, then in memory (protocol section 4.2) ----------------------------------------------

    def store_accepted_epoch(self, epoch: int) -> None:
        self.out.append(StoreEpoch("acceptedEpoch", epoch))
        self.accepted_epoch = epoch

    def store_current_epoch(self, epoch: int) -> None:
        self.out.append(StoreEpoch("currentEpoch", epoch))
        self.current_epoch = epoch

    # ---- reports ---------------------------------------------------------------------------------------------------

    def state(self) -> Dict[str, Any]:
        """The value of this server's `state` op in a history, without evidence and reason."""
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
        """Report a transition, if anything changed since the last report."""
        state = self.state()
        if state == self.reported:
            return
        self.reported = state
        self.out.append(Report({**state, "evidence": evidence or {}, "reason": reason}, self.granted))

    # ---- provided by higher layers ---------------------------------------------------------------------------------

    def reported_vote(self) -> Vote:
        raise NotImplementedError

    def reported_epoch(self) -> Tuple[Optional[int], bool]:
        """The epoch that this server leads or follows, once known; and whether it is its established leader."""
        raise NotImplementedError
