"""Draws changes of membership, each with a fault that strikes while the change is under way.

The model.  A change takes a fraction of a second, so a fault at a random time would miss it.  A storm therefore gives
each change a round of its own, with a *partner*: a kill, a pause or a partition that begins just before it or after it.

    replace-member of a follower      |-----------------|
    partition of the leader         |----------|          the leader has the change, and cannot commit it

The rules:

1.  A change follows the system's documented procedure, so no draw chooses how a server joins.
2.  At least `VOTERS_MIN` voters remain, except within a replacement.  An earlier change may have failed, so each
    removal also says so itself (`min_voters`).
3.  Servers join on spare hosts while there are any.  They also join on the hosts of removed servers, if the system
    allows that.
4.  The kinds take turns.  One that is impossible just now waits for its next turn.
5.  A system may refuse changes for a while after a fault.  The round waits that long, or its partner would miss.

>>> rounds = MemberRounds(random.Random(2), ["add-member", "kill"], 3, Changes(spares=1), unit_s=2.0)
>>> [(fault.type, fault.targets) for fault in rounds.next()], rounds.next()
([('add-member', 'spare'), ('kill', 'leader')], [])
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Collection
from typing import NamedTuple

from onethrone.nemesis.fault_types.interface import Fault, Params, log_uniform
from onethrone.nemesis.fault_types.members import (
    MIN_VOTERS,
    RETURNS,
    RUNNING,
    SAME,
    STOPPED,
    AddMember,
    RemoveMember,
    ReplaceMember,
)
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.membership_validation import VOTERS_MIN
from onethrone.nemesis.targets import REMOVED, SPARE

ADD, REMOVE, REPLACE = MEMBERSHIP_FAULT_TYPES = (AddMember.name, RemoveMember.name, ReplaceMember.name)
PARTNERS = ("kill", "pause", "partition")
SPARES = 2
"""The number of spare hosts for a storm that adds servers."""
FATES = (STOPPED, STOPPED, RUNNING, RETURNS)
"""What becomes of a removed server is drawn from these."""
LEAD_S = 0.05
"""Seconds by which an early partner precedes its change."""
LAG_MIN_MS = 5
PARTNER_LENGTHS = (0.5, 1.3, 2.0)
"""In units of failure detection.  A server may be back before anybody has missed it."""


class Changes(NamedTuple):
    """What the hosts and the system allow.

    Attributes:
        spares: The number of spare hosts.
        same_host: Whether a server can join on the host of a removed one.
        settle_s: Seconds after a fault or a change for which the system refuses the next change.
        removes_leader: Whether the leader can be removed, if need be after it has stepped down.
    """

    spares: int = SPARES
    same_host: bool = True
    settle_s: float = 0.0
    removes_leader: bool = True


def spares_for(fault_types: Collection[str]) -> int:
    """The number of spare hosts that a storm of these kinds should get."""
    return SPARES if ADD in fault_types or REPLACE in fault_types else 0


class MemberRounds:
    """Draws the rounds of one storm, and counts the members that they leave.

    Args:
        rng: The source of all choices.
        fault_types: The kinds that the storm may use.
        voters: The number of voters at the start.
        changes: What is possible.
        unit_s: How long a failure takes to be noticed.
    """

    def __init__(
        self, rng: random.Random, fault_types: Collection[str], voters: int, changes: Changes, unit_s: float
    ) -> None:
        self._rng, self._changes, self._unit_s = rng, changes, unit_s
        self.fault_types = [fault_type for fault_type in MEMBERSHIP_FAULT_TYPES if fault_type in fault_types]
        self._turns = deque(rng.sample(self.fault_types, len(self.fault_types)))
        self._partners = [fault_type for fault_type in PARTNERS if fault_type in fault_types]
        self.voters, self._spares, self._removed, self._rounds = voters, changes.spares, 0, 0

    @property
    def is_possible(self) -> bool:
        """Whether there is a next round."""
        return any(map(self._can, self._turns))

    def next(self) -> list[Fault]:
        """The faults of the next round, timed from its beginning; none if no change is possible."""
        if not (change := self.change(round(self._changes.settle_s + LEAD_S, 3))):
            return []
        return [change, self._partner(change)] if self._partners else [change]

    def change(self, at_s: float = 0.0) -> Fault | None:
        """The next change, without a partner; None if none is possible."""
        if not self.is_possible:
            return None
        while not self._can(self._turns[0]):
            self._turns.rotate(-1)
        fault_type = self._turns[0]
        self._turns.rotate(-1)
        self._rounds += 1
        own_id = f"change{self._rounds}"
        targets, params = (
            self._add() if fault_type == ADD else self._remove() if fault_type == REMOVE else self._replace()
        )
        return Fault(own_id, fault_type, at_s, round(max(PARTNER_LENGTHS) * self._unit_s, 3), targets, "", params)

    def take_spares(self, count: int) -> bool:
        """Sets spare hosts aside for a scenario's own additions.  Returns False if too few are left."""
        if self._spares < count:
            return False
        self._spares -= count
        return True

    def _can(self, fault_type: str) -> bool:
        if fault_type == REMOVE:
            return self.voters > VOTERS_MIN
        return bool(self._spares) or (self._changes.same_host and (fault_type == REPLACE or bool(self._removed)))

    def _add(self) -> tuple[str, Params]:
        self.voters += 1
        if self._removed and self._changes.same_host and (not self._spares or self._rng.random() < 0.5):
            self._removed -= 1
            return REMOVED, {}
        self._spares -= 1
        return SPARE, {}

    def _remove(self) -> tuple[str, Params]:
        self.voters -= 1
        self._removed += 1
        return self._leaver(), {"removed": self._rng.choice(FATES), MIN_VOTERS: VOTERS_MIN}

    def _replace(self) -> tuple[str, Params]:
        if self._changes.same_host and (not self._spares or self._rng.random() < 0.25):
            return self._leaver(), {"onto": SAME, MIN_VOTERS: VOTERS_MIN}
        self._spares -= 1
        self._removed += 1
        return self._leaver(), {"removed": self._rng.choice(FATES), MIN_VOTERS: VOTERS_MIN}

    def _leaver(self) -> str:
        return self._rng.choice(("leader", "follower")) if self._changes.removes_leader else "follower"

    def _partner(self, change: Fault) -> Fault:
        """A fault of the leader, of a follower, or of a server that joins or leaves."""
        rng, own = self._rng, f"@{change.id}"
        has_two_hosts = change.type == REPLACE and "onto" not in change.params
        victim = rng.choice(
            ("leader", "leader", "follower", rng.choice((f"{own}.1", f"{own}.2")) if has_two_hosts else own)
        )
        is_early = not victim.startswith(own) and rng.random() < 0.4
        lag_s = -LEAD_S if is_early else log_uniform(rng, LAG_MIN_MS, max(LAG_MIN_MS, 1000 * self._unit_s)) / 1000
        fault_type, for_s = rng.choice(self._partners), rng.choice(PARTNER_LENGTHS) * self._unit_s
        shape = "isolate" if FAULT_TYPES[fault_type].shaped else ""
        return Fault("", fault_type, round(change.at_s + lag_s, 3), round(for_s, 3), victim, shape)
