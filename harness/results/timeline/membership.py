"""Tracks who was a member when, by recording what `checker.model.membership` says at each instant.

    n4      spare | joining | learner | being promoted | voter
    n1      voter                                            | leaving | removed
    changes       |- f1.1 --|         |----- f1.2 -----|     |- f2.1 --|             from `invoke` until it is decided

A host is joining, being promoted or leaving while that change is undecided.  It may then vote or not.

    >>> history = MembershipHistory(Membership({"n1": VOTER, "n2": VOTER, "n3": "none"}))
    >>> _ = history.on_change(Op(7, 100, "controller", "invoke", "reconfigure"), Reconfigure("f1.1", "add-voter", "n3"))
    >>> history.status_at("n3", 99).status, history.status_at("n3", 100).status, history.voters_at(100)
    ('spare', 'joining', ['n1', 'n2', 'n3'])

All times are nanoseconds of the run.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Iterator
from typing import Literal, NamedTuple

import msgspec

from onethrone.checker.history import Op, OpType
from onethrone.checker.model.membership import VOTER, Membership
from onethrone.checker.model.schema import ChangeAction, Reconfigure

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
    """Returns a noun phrase for a membership change, such as "the removal of n1"."""
    return _NOUNS.get(action, "the membership change for {}").format(host)


class RecordedChange(msgspec.Struct):
    """One step of a membership change, with its outcome."""

    step: Reconfigure
    op: int
    requested: int
    outcome: OpType = "invoke"
    error: str = ""
    decided: int | None = None
    """When it was decided, refused, or replaced by a later change of its host; None while it is undecided."""
    voters: tuple[str, ...] | None = None
    """The voters after the change, or None unless the change is known to have taken effect."""

    @property
    def noun(self) -> str:
        """A noun phrase for this change, such as "the removal of n1"."""
        return describe_change(self.step.action, self.step.host)

    @property
    def has_happened(self) -> bool:
        """Whether the system accepted the change, or the change is known to have taken effect."""
        return self.outcome == "ok" or self.voters is not None

    def is_undecided(self, since: int, until: int) -> bool:
        """Returns True if the change was pending at some time from `since` to `until`, and was not refused."""
        return self.requested <= until and self.outcome != "fail" and (self.decided is None or self.decided > since)


class StatusChange(NamedTuple):
    """The event that a host has a new membership status from `time` on, because of `change`."""

    host: str
    time: int
    status: MemberStatus
    change: RecordedChange | None = None

    @property
    def is_undecided(self) -> bool:
        """Whether the host is joining, being promoted or leaving, so that it may or may not vote."""
        return self.status in UNDECIDED.values()


class _Voters(NamedTuple):
    """The hosts that possibly vote from `time` on, and those that certainly do."""

    time: int
    possible: list[str]
    sure: list[str]


class MembershipHistory:
    """The membership of a cluster over the run so far. Feed it ops in time order. Unknown hosts are ignored."""

    def __init__(self, membership: Membership) -> None:
        self.membership = membership
        """The current membership."""
        self.changes: dict[str, RecordedChange] = {}
        """The membership changes by ID, in the order of their requests."""
        self._undecided: dict[str, list[RecordedChange]] = {host: [] for host in membership.roles}
        self._last_decided: dict[str, RecordedChange] = {}
        self._voters = [self._voters_from(0)]
        self.all_voters = self.voters_at(0)
        """The hosts that may have voted at some time."""
        self.statuses = {host: [self._status(host, 0)] for host in membership.roles}

    def status_at(self, host: str, time: int) -> StatusChange | None:
        """Returns a host's membership status at `time`, or None if the host is not part of the run."""
        entries = self.statuses.get(host, [])
        return entries[max(0, bisect_right(entries, time, key=lambda entry: entry.time) - 1)] if entries else None

    def spans(self, host: str, until: int) -> Iterator[tuple[int, int, StatusChange]]:
        """Yields the start, the end and the entry of each status that a host had. The last status ends at `until`."""
        entries = self.statuses.get(host, [])
        return zip([entry.time for entry in entries], [*(e.time for e in entries[1:]), until], entries, strict=False)

    def voters_at(self, time: int) -> list[str]:
        """Returns the hosts that may have been voters at `time`, sorted by server ID."""
        return self._voters_at(time).possible

    def is_quorum(self, hosts: set[str], time: int) -> bool:
        """Returns True if these hosts were a majority of every configuration that was possible at `time`."""
        _, possible, sure = self._voters_at(time)
        return len(hosts.intersection(sure)) > len(set(possible) - hosts)

    def undecided_at(self, time: int) -> RecordedChange | None:
        """Returns the most recently requested change that was pending at `time`, or None."""
        entries = (self.status_at(host, time) for host in self.statuses)
        changes = [entry.change for entry in entries if entry and entry.change and entry.is_undecided]
        return max(changes, key=lambda change: change.requested, default=None)

    def removal_of(self, host: str, time: int) -> RecordedChange | None:
        """Returns the change that had removed a host, or was removing it, at `time`. None if there is none or it was
        refused.
        """
        entry = self.status_at(host, time)
        change = entry.change if entry and entry.status in ("leaving", "removed") else None
        return change if change and change.outcome != "fail" else None

    def on_change(self, op: Op, step: Reconfigure) -> list[StatusChange]:
        """Applies a `reconfigure` op, whose typed value is `step`, and returns the resulting status changes."""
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
        """Completes the pending changes that are now known to have taken effect, and returns the resulting status
        changes.

        `running` are the hosts whose servers are running.
        """
        steps = self.membership.decide(running)
        for step in steps:
            self._last_decided[step.host] = self.changes[step.change]
            self.changes[step.change].voters = self.membership.members.voters
        return [entry for step in steps for entry in self._record(step.host, time)]

    def _voters_at(self, time: int) -> _Voters:
        """Returns the recorded possible and certain voters at `time`."""
        return self._voters[max(0, bisect_right(self._voters, time, key=lambda entry: entry.time) - 1)]

    def _voters_from(self, time: int) -> _Voters:
        """Returns the possible and certain voters of the current membership, as an entry that starts at `time`."""
        roles = {host: self.membership.possible_roles(host) for host in self.membership.roles}
        return _Voters(time, [h for h in roles if VOTER in roles[h]], [h for h in roles if roles[h] == {VOTER}])

    def _status(self, host: str, time: int) -> StatusChange:
        """Returns a host's status in the current membership, as an entry that starts at `time`."""
        if changes := self._undecided[host]:
            return StatusChange(host, time, UNDECIDED[changes[-1].step.action], changes[-1])
        role, change = self.membership.roles[host], self._last_decided.get(host)
        if role != "none":
            return StatusChange(host, time, role, change)
        return StatusChange(host, time, "removed" if change else "spare", change)

    def _record(self, host: str, time: int) -> list[StatusChange]:
        """Records the current voters and a host's status at `time`. Returns the new status in a list, if it has
        changed.
        """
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
