"""Generates membership changes, each paired with a fault that hits while the change is in progress.

A change takes a fraction of a second, so a fault at a random time would miss it. Each change therefore gets its own
round, with a *partner*: a kill, a pause or a partition that starts just before or after the change starts.

    replace-member of a follower      |-----------------|
    partition of the leader         |----------|          the leader has the change, and cannot commit it

The rules:

1.  A change follows the system's documented procedure, so how a server joins is never picked at random.
2.  At least `VOTERS_MIN` voters remain, except during a replacement. An earlier change may have failed, so each removal
    also carries this minimum as a parameter (`min_voters`).
3.  Servers join on spare hosts while there are any. They also reuse the hosts of removed servers, if the system allows.
4.  The fault types take turns. A type that is currently impossible waits for its next turn.
5.  A system may reject changes for a while after a fault. The round waits that long, or its partner would miss.

>>> rounds = MemberRounds(random.Random(2), ["add-member", "kill"], 3, MembershipOptions(spares=1), unit_s=2.0)
>>> [(fault.type, fault.targets) for fault in rounds.next()], rounds.next()
([('add-member', 'spare'), ('kill', 'leader')], [])
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Collection
from typing import NamedTuple

from onethrone.nemesis.fault_types.interface import FaultSpec, Params, log_uniform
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
"""The number of spare hosts for a run that adds servers."""
FATES = (STOPPED, STOPPED, RUNNING, RETURNS)
"""The choices for what happens to a removed server. `STOPPED` appears twice to make it more likely."""
LEAD_S = 0.05
"""Seconds by which an early partner precedes its change."""
LAG_MIN_MS = 5
PARTNER_LENGTHS = (0.5, 1.3, 2.0)
"""A partner's possible durations, in failure detection timeouts. The shortest ends before it is detected."""


class MembershipOptions(NamedTuple):
    """The membership changes that the hosts and the system allow.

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
    """Returns the number of spare hosts that a run with these fault types should get."""
    return SPARES if ADD in fault_types or REPLACE in fault_types else 0


class MemberRounds:
    """Generates the membership rounds of one schedule, and tracks how many voters and spare hosts remain.

    Args:
        rng: The source of all random choices.
        fault_types: The fault types that the schedule may use.
        voters: The number of voters at the start.
        changes: Which changes are possible.
        unit_s: How long the cluster takes to detect a failure.
    """

    def __init__(
        self, rng: random.Random, fault_types: Collection[str], voters: int, changes: MembershipOptions, unit_s: float
    ) -> None:
        self._rng, self._changes, self._unit_s = rng, changes, unit_s
        self.fault_types = [fault_type for fault_type in MEMBERSHIP_FAULT_TYPES if fault_type in fault_types]
        self._turns = deque(rng.sample(self.fault_types, len(self.fault_types)))
        self._partners = [fault_type for fault_type in PARTNERS if fault_type in fault_types]
        self.voters, self._spares, self._removed, self._rounds = voters, changes.spares, 0, 0

    @property
    def is_possible(self) -> bool:
        """True if at least one more membership change is possible."""
        return any(map(self._can, self._turns))

    def next(self) -> list[FaultSpec]:
        """Returns the next change and its partner fault, timed from the round's start, or [] if none is possible."""
        if not (change := self.change(round(self._changes.settle_s + LEAD_S, 3))):
            return []
        return [change, self._partner(change)] if self._partners else [change]

    def change(self, at_s: float = 0.0) -> FaultSpec | None:
        """Generates the next change, without a partner, and updates the counts. Returns None if none is possible."""
        if not self.is_possible:
            return None
        while not self._can(self._turns[0]):
            self._turns.rotate(-1)
        fault_type = self._turns[0]
        self._turns.rotate(-1)
        self._rounds += 1
        own_id = f"change{self._rounds}"
        if fault_type == ADD:
            targets, params = self._add()
        elif fault_type == REMOVE:
            targets, params = self._remove()
        else:
            targets, params = self._replace()
        return FaultSpec(own_id, fault_type, at_s, round(max(PARTNER_LENGTHS) * self._unit_s, 3), targets, "", params)

    def take_spares(self, count: int) -> bool:
        """Sets spare hosts aside for a scenario's own additions.  Returns False if too few are left."""
        if self._spares < count:
            return False
        self._spares -= count
        return True

    def _can(self, fault_type: str) -> bool:
        """Returns True if enough voters or free hosts remain for a change of this fault type."""
        if fault_type == REMOVE:
            return self.voters > VOTERS_MIN
        return bool(self._spares) or (self._changes.same_host and (fault_type == REPLACE or bool(self._removed)))

    def _add(self) -> tuple[str, Params]:
        """Counts one added member, and returns the target and the parameters of the `add-member` fault."""
        self.voters += 1
        if self._removed and self._changes.same_host and (not self._spares or self._rng.random() < 0.5):
            self._removed -= 1
            return REMOVED, {}
        self._spares -= 1
        return SPARE, {}

    def _remove(self) -> tuple[str, Params]:
        """Counts one removed member, and returns the target and the parameters of the `remove-member` fault."""
        self.voters -= 1
        self._removed += 1
        return self._leaver(), {"removed": self._rng.choice(FATES), MIN_VOTERS: VOTERS_MIN}

    def _replace(self) -> tuple[str, Params]:
        """Counts any hosts that a replacement uses, and returns the target and parameters of `replace-member`."""
        if self._changes.same_host and (not self._spares or self._rng.random() < 0.25):
            return self._leaver(), {"onto": SAME, MIN_VOTERS: VOTERS_MIN}
        self._spares -= 1
        self._removed += 1
        return self._leaver(), {"removed": self._rng.choice(FATES), MIN_VOTERS: VOTERS_MIN}

    def _leaver(self) -> str:
        """Picks the target to remove: "follower", or possibly "leader" if the system can remove its leader."""
        return self._rng.choice(("leader", "follower")) if self._changes.removes_leader else "follower"

    def _partner(self, change: FaultSpec) -> FaultSpec:
        """Generates a fault that overlaps the change, on the leader, a follower, or the joining or leaving server."""
        rng, own = self._rng, f"@{change.id}"
        has_two_hosts = change.type == REPLACE and "onto" not in change.params
        changed_server = rng.choice((f"{own}.1", f"{own}.2")) if has_two_hosts else own
        victim = rng.choice(("leader", "leader", "follower", changed_server))
        # A partner that refers to the change cannot start first, because the change has not picked its server yet.
        is_early = not victim.startswith(own) and rng.random() < 0.4
        lag_s = -LEAD_S if is_early else log_uniform(rng, LAG_MIN_MS, max(LAG_MIN_MS, 1000 * self._unit_s)) / 1000
        fault_type, for_s = rng.choice(self._partners), rng.choice(PARTNER_LENGTHS) * self._unit_s
        shape = "isolate" if FAULT_TYPES[fault_type].shaped else ""
        return FaultSpec("", fault_type, round(change.at_s + lag_s, 3), round(for_s, 3), victim, shape)
