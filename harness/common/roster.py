"""Who was a member when: what `checker.membership` says at each instant, kept over time for the timeline.

    n4      spare | joining | learner | being promoted | voter
    n1      voter                                            | leaving | removed
    changes       |- f1.1 --|         |----- f1.2 -----|     |- f2.1 --|             from `invoke` until it is decided

A host is joining, being promoted or leaving while that change is undecided.  It may then vote or not.

    >>> roster = Roster(Membership({"n1": VOTER, "n2": VOTER, "n3": NONE}))
    >>> _ = roster.on_change(Op(7, 100, "controller", "invoke", "reconfigure"), Reconfigure("f1.1", "add-voter", "n3"))
    >>> roster.status_at("n3", 99), roster.status_at("n3", 100), roster.voters_at(100)
    ('spare', 'joining', ['n1', 'n2', 'n3'])

All times are nanoseconds of the run.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Iterator, Sequence
from typing import Literal, NamedTuple

import msgspec

from onethrone.checker.history import Op, OpType
from onethrone.checker.membership import LEARNER, NONE, ROLE_AFTER, VOTER, Membership, role_in
from onethrone.checker.schema import ChangeAction, Members, Reconfigure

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
    return _NOUNS.get(action, "the change of {}").format(host)


class RecordedChange(msgspec.Struct):
    """One step of a change of members, as it went."""

    step: Reconfigure
    op: int
    requested: int
    outcome: OpType = "invoke"
    answered: int | None = None
    error: str = ""
    decided: int | None = None
    """When it was decided, refused, or replaced by a later change of its host; None while it is undecided."""
    voters: tuple[str, ...] | None = None
    """The voters after it; None unless it is known to have happened."""
    listed_by: set[str] = set()
    """The servers whose last list shows it."""

    @property
    def noun(self) -> str:
        return describe_change(self.step.action, self.step.host)

    def is_undecided_at(self, time: int) -> bool:
        return self.requested <= time and (self.decided is None or time < self.decided)


class StatusChange(NamedTuple):
    """A host has this status from `time` on, because of that change."""

    host: str
    time: int
    status: MemberStatus
    change: RecordedChange | None = None


class _Configurations(NamedTuple):
    time: int
    voter_sets: list[frozenset[str]]


class Roster:
    """The members of a run so far.  Feed it in the order of time.  An op about an unknown host changes nothing."""

    def __init__(self, membership: Membership) -> None:
        self._membership = membership
        self._joined = {host for host, role in membership.roles.items() if role != NONE}
        self._configurations = [_Configurations(0, membership.voter_sets())]
        self.all_voters = self.voters_at(0)
        """The hosts that may have voted at some time."""
        self.changes: dict[str, RecordedChange] = {}
        """By id, in the order of their requests."""
        self.statuses = {host: [StatusChange(host, 0, self._status(host))] for host in membership.roles}

    def status_at(self, host: str, time: int) -> MemberStatus | None:
        """None for a host that is not in the run."""
        entry = self._entry_at(host, time)
        return entry and entry.status

    def spans(self, host: str, until: int) -> Iterator[tuple[int, int, StatusChange]]:
        """Since and until when a host had each of its statuses.  The last one lasts `until` then."""
        entries = self.statuses.get(host, [])
        return zip([entry.time for entry in entries], [*(e.time for e in entries[1:]), until], entries, strict=False)

    def voter_sets_at(self, time: int) -> list[frozenset[str]]:
        """The voters of each configuration that was possible then."""
        count = bisect_right(self._configurations, time, key=lambda entry: entry.time)
        return self._configurations[max(0, count - 1)].voter_sets

    def voters_at(self, time: int) -> list[str]:
        """The hosts that may have voted then, in the order of their sids."""
        return self._in_order(self.voter_sets_at(time))

    def undecided_at(self, time: int) -> list[RecordedChange]:
        """The changes that were under way then, the latest first."""
        return [change for change in reversed(self.changes.values()) if change.is_undecided_at(time)]

    def removal_of(self, host: str, time: int) -> RecordedChange | None:
        """The change by which a host had been removed then, or was being removed."""
        entry = self._entry_at(host, time)
        return entry.change if entry and entry.status in ("leaving", "removed") else None

    def awaited(self, change: RecordedChange) -> list[str]:
        """The voters of an undecided change's new configuration that have not listed it."""
        roles = self._membership.roles | {change.step.host: ROLE_AFTER[change.step.action]}
        return [host for host, role in roles.items() if role == VOTER and host not in change.listed_by]

    def on_change(self, op: Op, step: Reconfigure) -> list[StatusChange]:
        """Takes an op `reconfigure`, and returns what it changed."""
        if op.type == "invoke" and step.change not in self.changes and step.host in self.statuses:
            self.changes[step.change] = RecordedChange(step, op.index, op.time)
        elif op.type != "invoke" and (change := self.changes.get(step.change)):
            change.outcome, change.answered, change.error = op.type, op.time, op.error or ""
        else:
            return []
        self._membership.on_change(op.type, step)
        return self._record(op.time)

    def on_members(self, reporter: str, members: Members) -> None:
        """Takes what a server lists."""
        self._membership.on_members(reporter, members)
        for step in self._membership.undecided:
            listed_by = self.changes[step.change].listed_by
            (listed_by.add if role_in(members, step.host) == ROLE_AFTER[step.action] else listed_by.discard)(reporter)

    def decide(self, time: int, running: Collection[str]) -> list[StatusChange]:
        """Applies the changes that are decided while these hosts' servers run, and returns what that changed."""
        decided = self._membership.decide(running)
        for step in decided:
            self.changes[step.change].voters = self._membership.members.voters
            self._joined.add(step.host)
        return self._record(time) if decided else []

    @property
    def is_undecided(self) -> bool:
        """Whether any change is undecided now."""
        return bool(self._membership.undecided)

    def _in_order(self, host_sets: Sequence[Collection[str]]) -> list[str]:
        return [host for host in self._membership.roles if any(host in hosts for hosts in host_sets)]

    def _entry_at(self, host: str, time: int) -> StatusChange | None:
        entries = self.statuses.get(host, [])
        return entries[max(0, bisect_right(entries, time, key=lambda entry: entry.time) - 1)] if entries else None

    def _status(self, host: str) -> MemberStatus:
        if steps := [step for step in self._membership.undecided if step.host == host]:
            return UNDECIDED[steps[-1].action]
        role = self._membership.roles[host]
        if role == NONE:
            return "removed" if host in self._joined else "spare"
        return "learner" if role == LEARNER else "voter"

    def _record(self, time: int) -> list[StatusChange]:
        time, undecided = max(time, self._configurations[-1].time), {step.change for step in self._membership.undecided}
        self._configurations.append(_Configurations(time, self._membership.voter_sets()))
        self.all_voters = self._in_order([self.all_voters, *self.voter_sets_at(time)])
        for name, change in self.changes.items():
            if change.decided is None and name not in undecided:
                change.decided = time
        latest = {change.step.host: change for change in self.changes.values() if change.outcome != "fail"}
        entries = [StatusChange(host, time, self._status(host), latest.get(host)) for host in self.statuses]
        entries = [entry for entry in entries if entry.status != self.statuses[entry.host][-1].status]
        for entry in entries:
            self.statuses[entry.host].append(entry)
        return entries
