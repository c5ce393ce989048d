"""Who was a member when: what `checker.membership` says at each instant, kept over time for the timeline.

    n4      spare | joining | learner | being promoted | voter
    n1      voter                                            | leaving | removed
    changes       |- f1.1 --|         |----- f1.2 -----|     |- f2.1 --|             from `invoke` until it is decided

A host is joining, being promoted or leaving while that change is undecided.  It may then vote or not.

    >>> roster = Roster(Membership({"n1": VOTER, "n2": VOTER, "n3": "none"}))
    >>> _ = roster.on_change(Op(7, 100, "controller", "invoke", "reconfigure"), Reconfigure("f1.1", "add-voter", "n3"))
    >>> roster.status_at("n3", 99).status, roster.status_at("n3", 100).status, roster.voters_at(100)
    ('spare', 'joining', ['n1', 'n2', 'n3'])

All times are nanoseconds of the run.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Iterator
from typing import Literal, NamedTuple

import msgspec

from onethrone.checker.history import Op, OpType
from onethrone.checker.membership import VOTER, Membership
from onethrone.checker.schema import ChangeAction, Reconfigure

MemberStatus = Literal["spare", "learner", "voter", "removed", "joining", "being promoted", "leaving"]

UNDECIDED: dict[ChangeAction, MemberStatus] = {
    "add-voter": "joining",
    "add-learner": "joining",
    "promote": "being promoted",
    "remove": "leaving",
}
"""The status of a host while its change is undecided."""

_NOUNS = {
    "add-voter": "the addition of {}",
    "add-learner": "the addition of {} as a learner",
    "promote": "the promotion of {}",
    "remove": "the removal of {}",
}


def describe_change(action: str, host: str) -> str:
    """Such as "the removal of n1"."""
    return _NOUNS.get(action, "the membership change for {}").format(host)


class RecordedChange(msgspec.Struct):
    """One step of a change of members, as it went."""

    step: Reconfigure
    op: int
    requested: int
    outcome: OpType = "invoke"
    error: str = ""
    decided: int | None = None
    """When it was decided, refused, or replaced by a later change of its host; None while it is undecided."""
    voters: tuple[str, ...] | None = None
    """The voters after it; None unless it is known to have happened."""

    @property
    def noun(self) -> str:
        return describe_change(self.step.action, self.step.host)

    @property
    def has_happened(self) -> bool:
        """Whether the system accepted it, or it was decided."""
        return self.outcome == "ok" or self.voters is not None

    def is_undecided(self, since: int, until: int) -> bool:
        """Whether it was undecided at some time from `since` to `until`."""
        return self.requested <= until and self.outcome != "fail" and (self.decided is None or self.decided > since)


class StatusChange(NamedTuple):
    """A host has this status from `time` on, because of that change."""

    host: str
    time: int
    status: MemberStatus
    change: RecordedChange | None = None

    @property
    def is_undecided(self) -> bool:
        return self.status in UNDECIDED.values()


class _Voters(NamedTuple):
    """The hosts that may vote from `time` on, and those that surely do."""

    time: int
    possible: list[str]
    sure: list[str]


class Roster:
    """The members of a run so far.  Feed it in the order of time.  An op about an unknown host changes nothing."""

    def __init__(self, membership: Membership) -> None:
        self.membership = membership
        """As it is now."""
        self.changes: dict[str, RecordedChange] = {}
        """By id, in the order of their requests."""
        self._undecided: dict[str, list[RecordedChange]] = {host: [] for host in membership.roles}
        self._last_decided: dict[str, RecordedChange] = {}
        self._voters = [self._voters_from(0)]
        self.all_voters = self.voters_at(0)
        """The hosts that may have voted at some time."""
        self.statuses = {host: [self._status(host, 0)] for host in membership.roles}

    def status_at(self, host: str, time: int) -> StatusChange | None:
        """None for a host that is not in the run."""
        entries = self.statuses.get(host, [])
        return entries[max(0, bisect_right(entries, time, key=lambda entry: entry.time) - 1)] if entries else None

    def spans(self, host: str, until: int) -> Iterator[tuple[int, int, StatusChange]]:
        """Since and until when a host had each of its statuses.  The last one lasts `until` then."""
        entries = self.statuses.get(host, [])
        return zip([entry.time for entry in entries], [*(e.time for e in entries[1:]), until], entries, strict=False)

    def voters_at(self, time: int) -> list[str]:
        """The hosts that may have voted then, in the order of their sids."""
        return self._voters_at(time).possible

    def is_quorum(self, hosts: set[str], time: int) -> bool:
        """Whether these hosts were a majority of every configuration that was possible then."""
        _, possible, sure = self._voters_at(time)
        return len(hosts.intersection(sure)) > len(set(possible) - hosts)

    def undecided_at(self, time: int) -> RecordedChange | None:
        """The latest of the changes that were undecided then."""
        entries = (self.status_at(host, time) for host in self.statuses)
        changes = [entry.change for entry in entries if entry and entry.change and entry.is_undecided]
        return max(changes, key=lambda change: change.requested, default=None)

    def removal_of(self, host: str, time: int) -> RecordedChange | None:
        """The change by which a host had been removed then, or was being removed, unless that was refused later."""
        entry = self.status_at(host, time)
        change = entry.change if entry and entry.status in ("leaving", "removed") else None
        return change if change and change.outcome != "fail" else None

    def on_change(self, op: Op, step: Reconfigure) -> list[StatusChange]:
        """Takes an op `reconfigure`, and returns what it changed."""
        if step.host not in self.statuses or (op.type == "invoke" and step.change in self.changes):
            return []
        if step.change not in self.changes:  # a completion without an `invoke` counts as both
            self.changes[step.change] = RecordedChange(step, op.index, op.time)
            self._undecided[step.host].append(self.changes[step.change])
            self.membership.on_change("invoke", step)
        change = self.changes[step.change]
        change.outcome, change.error = op.type, op.error or ""
        self.membership.on_change(op.type, step)
        return self._record(change.step.host, op.time)

    def decide(self, time: int, running: Collection[str]) -> list[StatusChange]:
        """Applies the changes that are decided while these hosts' servers run, and returns what that changed."""
        steps = self.membership.decide(running)
        for step in steps:
            self._last_decided[step.host] = self.changes[step.change]
            self.changes[step.change].voters = self.membership.members.voters
        return [entry for step in steps for entry in self._record(step.host, time)]

    def _voters_at(self, time: int) -> _Voters:
        return self._voters[max(0, bisect_right(self._voters, time, key=lambda entry: entry.time) - 1)]

    def _voters_from(self, time: int) -> _Voters:
        roles = {host: self.membership.possible_roles(host) for host in self.membership.roles}
        return _Voters(time, [h for h in roles if VOTER in roles[h]], [h for h in roles if roles[h] == {VOTER}])

    def _status(self, host: str, time: int) -> StatusChange:
        if changes := self._undecided[host]:
            return StatusChange(host, time, UNDECIDED[changes[-1].step.action], changes[-1])
        role, change = self.membership.roles[host], self._last_decided.get(host)
        return StatusChange(host, time, role if role != "none" else "removed" if change else "spare", change)

    def _record(self, host: str, time: int) -> list[StatusChange]:
        time = max(time, self._voters[-1].time)
        self._voters.append(self._voters_from(time))
        self.all_voters = [one for one in self.statuses if one in self.all_voters or one in self._voters[-1].possible]
        for change in self._undecided[host]:
            change.decided = None if self.membership.is_undecided(change.step) else time
        self._undecided[host] = [change for change in self._undecided[host] if change.decided is None]
        entry, last = self._status(host, time), self.statuses[host][-1]
        if entry.status == last.status and entry.change is last.change:
            return []
        self.statuses[host].append(entry)
        return [entry]
