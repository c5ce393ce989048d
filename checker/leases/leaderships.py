"""Divides each candidate's acts into leaderships (docs/judging.md, "Leaderships").

A leadership is one time as the leader, as far as the candidate's own lines show it.  It ends when the candidate prints
`LEAD` or `WANT`, restarts, or changes its token.  A program that says none of this ends a leadership by falling silent.

An act is dated by a window, so a leadership has a part that is sure:

    windows of its acts    |--------|--|--|--|--|------------|        the last one spans a pause
    surely in progress            begun ====== lasted

Example: A acts, falls silent for longer than its lease of 4 s, and acts again.

    >>> from onethrone.checker.schema import Act
    >>> acts = [Op(i, s * 10**9, "A", "info", "act", Act(10**9)) for i, s in enumerate([1, 2, 3, 9, 10])]
    >>> [len(leadership.acts) for leadership in leaderships_of(LeaseTerms("etcd", 4, 6, 4), acts)]
    [3, 2]
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import cached_property
from itertools import pairwise

from onethrone.checker.history import Op
from onethrone.checker.schema import Act, Lead, LeaseTerms, Started, Stopped, Want


def earliest(op: Op) -> int:
    """Returns the earliest time, in ns, of an op of a candidate.  An `act` or a `want` has a window."""
    window_ns: int = op.value.window_ns if isinstance(op.value, Act | Want) else 0
    return op.earliest - window_ns


@dataclass(eq=False)
class Leadership:
    """Consecutive acts of one candidate as the leader.  Times are nanoseconds of the run."""

    host: str
    acts: list[Op]
    position: int
    """The position of its first act among the sorted ops."""
    token: int | None = None
    lead: Op | None = None
    """The `lead` that announced it."""
    asked: Op | None = None
    """The host's last `want` or `started` before it."""
    claims: int = 0
    """How often its host has reported `lead` or has started, before its first act."""
    resumed: bool = False
    """Whether no line and no restart marked its beginning.  Its first act may then end the leadership before."""
    unclear: Leadership | None = field(default=None, repr=False)
    """A rival's leadership that lay within the short silence before this one, which may therefore not be new."""

    @cached_property
    def begun(self) -> int:
        """The time by which it had surely begun."""
        return min(act.latest for act in self.acts)

    @cached_property
    def lasted(self) -> int:
        """The time until which it surely lasted."""
        return max(map(earliest, self.acts))

    @property
    def announced(self) -> bool:
        """Whether its program says when a leadership begins, so that a silence does not end this one."""
        return self.lead is not None or self.token is not None


def leaderships_of(lease: LeaseTerms, ops: Iterable[Op]) -> list[Leadership]:
    """Returns the leaderships of all candidates, in the order in which they had begun.

    Args:
        lease: The run's lease.
        ops: Sorted, parsed ops.  Only `act`, `lead`, `want`, `started` and `stopped` matter.
    """
    candidates: dict[str, _Candidate] = {}
    positions: dict[int, int] = {}
    for position, op in enumerate(ops):
        host = str(op.process)
        if host not in candidates:
            candidates[host] = _Candidate(host, lease)
        candidates[host].feed(op, position)
        positions[op.index] = position
    leaderships = [leadership for candidate in candidates.values() for leadership in candidate.leaderships]
    if not lease.probed:
        by_end = sorted(leaderships, key=_last_time)
        leaderships = [part for leadership in leaderships for part in _divide(leadership, by_end, positions, lease)]
    return sorted(leaderships, key=lambda leadership: (leadership.begun, leadership.position))


def _last_time(leadership: Leadership) -> int:
    return leadership.acts[-1].time


def _silence_ns(previous: Op, act: Op, lease: LeaseTerms) -> int:
    """The length of the silence between two consecutive acts of a host; 0 if there is none."""
    gap_ns = act.time - previous.time
    return gap_ns if not act.value.folded and gap_ns > lease.pace_ns else 0


class _Candidate:
    """The first step, for one host."""

    def __init__(self, host: str, lease: LeaseTerms) -> None:
        self.leaderships: list[Leadership] = []
        self._host = host
        self._lease = lease
        self._ended = True
        self._lead: Op | None = None
        self._asked: Op | None = None
        self._claims = 0

    def feed(self, op: Op, position: int) -> None:
        kind = type(op.value)
        if kind is Act:
            self._add(op, position)
        elif kind is Lead:
            self._ended, self._lead, self._claims = True, op, self._claims + 1
        elif kind is Want:
            self._ended, self._asked = True, op
        elif kind is Started and not self._lease.probed:
            self._ended, self._asked, self._claims = True, op, self._claims + 1
        elif kind is Stopped and not self._lease.probed:
            self._ended = True

    def _add(self, act: Op, position: int) -> None:
        if self._ended or not self._continues(self.leaderships[-1], act):
            token = None if self._lead is None else self._lead.value.token
            new = Leadership(self._host, [], position, token, self._lead, self._asked, self._claims, not self._ended)
            self.leaderships.append(new)
            self._ended, self._lead = False, None
        leadership = self.leaderships[-1]
        leadership.acts.append(act)
        if act.value.token is not None:
            leadership.token = act.value.token

    def _continues(self, leadership: Leadership, act: Op) -> bool:
        if None not in (leadership.token, act.value.token) and leadership.token != act.value.token:
            return False
        silence_ns = _silence_ns(leadership.acts[-1], act, self._lease)
        if self._lease.probed:
            return not silence_ns
        # A store that forgets may issue the same token again, so its token does not show that a leadership goes on.
        announced = leadership.lead is not None if self._lease.volatile else leadership.announced
        return announced or silence_ns <= self._lease.duration_ns


def _divide(
    leadership: Leadership, by_end: list[Leadership], positions: dict[int, int], lease: LeaseTerms
) -> list[Leadership]:
    """The second step: divides a leadership at each silence in which a newer rival has its last act.

    After a first act that may be a late line, any rival counts.
    """
    if leadership.announced:
        return [leadership]
    parts = [
        Leadership(
            leadership.host, leadership.acts[:1], leadership.position, asked=leadership.asked, claims=leadership.claims
        )
    ]
    for previous, act in pairwise(leadership.acts):
        if _silence_ns(previous, act, lease):
            first = bisect_right(by_end, previous.time, key=_last_time)
            ended = by_end[first : bisect_left(by_end, act.time, key=_last_time)]
            after = -1 if leadership.resumed and previous is leadership.acts[0] else leadership.position
            if rivals := [other for other in ended if other.host != leadership.host and other.position > after]:
                within = next((rival for rival in rivals if previous.time < rival.acts[0].time < act.time), None)
                parts.append(
                    Leadership(leadership.host, [], positions[act.index], claims=leadership.claims, unclear=within)
                )
        parts[-1].acts.append(act)
    return parts
