"""Who is a member, and who votes, at each instant (docs/checking.md, "Changes of membership").

The model.  A run declares all its hosts at the start, spare ones too.  A host is a *voter*, a *learner*, or no member.
A *change* gives one host another role.  The controller records it as the op `reconfigure`, and records what each server
lists as its configuration as the op `members`.  While a change is *undecided*, its host has more than one possible
role, so there are several possible configurations.  An accusation must hold under all of them.

The rules:

1.  A change is undecided from its `invoke` on.  Its `ok` does not decide it: other voters may not know it yet.
2.  It is decided when every running voter of the new configuration has listed it since, and those are a majority.
    A server whose removal the system has accepted does not count: it may be gone before it has listed anything.
3.  A list without it decides nothing, since it may still commit.  So a list that the host's earlier role explains as
    well counts only after the change's `ok`.
4.  A change that the system refused (`fail`) did not happen.

Example: n4 joins three voters.

    >>> membership = Membership({"n1": VOTER, "n2": VOTER, "n3": VOTER, "n4": NONE})
    >>> membership.on_change("invoke", Reconfigure("f1.1", "add-voter", "n4"))
    >>> sorted(membership.possible_roles("n4"))
    ['none', 'voter']
    >>> for host in ("n1", "n2", "n4"):
    ...     membership.on_members(host, Members(("n1", "n2", "n3", "n4")))
    >>> membership.decide(running={"n1", "n2", "n3", "n4"}), membership.decide(running={"n1", "n2", "n4"})
    ([], [Reconfigure(change='f1.1', action='add-voter', host='n4', fault='', via='', empty=False)])
    >>> membership.members
    Members(voters=('n1', 'n2', 'n3', 'n4'), learners=())
"""

from __future__ import annotations

from bisect import insort
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from operator import attrgetter
from typing import Literal

from onethrone.checker.schema import Members, Reconfigure, RunOp

MemberRole = Literal["voter", "learner", "none"]
VOTER: MemberRole = "voter"
LEARNER: MemberRole = "learner"
NONE: MemberRole = "none"

ROLE_AFTER: Mapping[str, MemberRole] = {"add-voter": VOTER, "add-learner": LEARNER, "promote": VOTER, "remove": NONE}
"""The role that each action gives its host."""


def role_in(members: Members, host: str) -> MemberRole:
    """The role that a list of members gives a host."""
    return VOTER if host in members.voters else LEARNER if host in members.learners else NONE


@dataclass(eq=False)
class _Undecided:
    change: Reconfigure
    role: MemberRole
    number: int
    """Changes are numbered from 1, in the order of their `invoke`."""
    is_ambiguous: bool
    """Whether a list could show the new role although the change has not happened."""
    is_accepted: bool = False


_number = attrgetter("number")


class _HostChanges:
    """The undecided changes of one host, kept so that no op has to go through them all."""

    def __init__(self) -> None:
        self.entries: dict[str, _Undecided] = {}
        self.counts: Counter[MemberRole] = Counter()
        self.decidable: dict[MemberRole, list[_Undecided]] = {VOTER: [], LEARNER: [], NONE: []}
        """Those that are not ambiguous, oldest first.  Lists that decide one of them decide the first."""
        self.last_decided: Reconfigure | None = None


class Membership:
    """The possible roles of a run's hosts after the ops so far.

    Args:
        roles: The role of each host at the start, in the order of their sids.
    """

    def __init__(self, roles: Mapping[str, MemberRole]) -> None:
        self.roles = dict(roles)
        """Each host's role after the changes that are decided."""
        self._undecided: dict[str, _Undecided] = {}
        self._by_host = {host: _HostChanges() for host in roles}
        self._invokes = 0
        self._lists: dict[str, tuple[int, Members]] = {}
        """By server, its last list, and the number of the last change before that."""

    @classmethod
    def of(cls, run: RunOp) -> Membership:
        """The membership at the start of a run.  Observers are learners, and candidates are no members."""
        roles = {"participant": VOTER, "observer": LEARNER}
        return cls({host: roles.get(run.ensemble[host].role, NONE) for host in sorted(run.ensemble, key=run.sid)})

    @property
    def members(self) -> Members:
        """The configuration after the changes that are decided."""
        voters, learners = ([host for host, own in self.roles.items() if own == role] for role in (VOTER, LEARNER))
        return Members(tuple(voters), tuple(learners))

    @property
    def undecided(self) -> list[Reconfigure]:
        """The changes that may or may not have happened, oldest first."""
        return [entry.change for entry in self._undecided.values()]

    @property
    def has_undecided(self) -> bool:
        """Whether any change is undecided."""
        return bool(self._undecided)

    def possible_roles(self, host: str) -> set[MemberRole]:
        """The roles that a host may have now."""
        return {self.roles[host], *(role for role, count in self._by_host[host].counts.items() if count)}

    def is_undecided(self, change: Reconfigure) -> bool:
        """Whether the change is among `undecided`."""
        return change.change in self._undecided

    def accepted(self, host: str) -> Reconfigure | None:
        """The host's last undecided change, if it has an `ok`."""
        entry = next(reversed(self._by_host[host].entries.values()), None)
        return entry.change if entry is not None and entry.is_accepted else None

    def removal(self, host: str) -> Reconfigure | None:
        """The host's last change that has not failed, if that is a removal which was accepted or is decided."""
        own = self._by_host[host]
        change = self.accepted(host) if own.entries else own.last_decided
        return change if change is not None and change.action == "remove" else None

    def not_listing(self, change: Reconfigure) -> list[str]:
        """The voters after this undecided change that have yet to list it, running or not."""
        entry = self._undecided[change.change]
        hosts = self._voters_after(entry)[0] - self._listing(entry)
        return [host for host in self.roles if host in hosts and self.removal(host) is None]

    def on_change(self, type: str, change: Reconfigure) -> None:
        """Takes an op `reconfigure` of this type.  One whose host is unknown, or that is repeated, does nothing."""
        entry = self._undecided.get(change.change)
        if entry is None:
            if type == "invoke" and change.host in self.roles:
                self._add(change, ROLE_AFTER[change.action])
        elif type == "fail":
            self._drop(entry)
        elif type == "ok":
            if entry.is_ambiguous:
                insort(self._by_host[entry.change.host].decidable[entry.role], entry, key=_number)
            entry.is_ambiguous, entry.is_accepted = False, True

    def on_members(self, reporter: str, members: Members) -> None:
        """Takes what a server lists."""
        self._lists[reporter] = (self._invokes, members)

    def decide(self, running: Collection[str]) -> list[Reconfigure]:
        """Applies the changes that are decided, given the hosts whose servers may be running, and returns them."""
        decided = []
        while self._undecided and (entry := self._next_decided(running)):
            self._apply(entry)
            decided.append(entry.change)
        return decided

    def _next_decided(self, running: Collection[str]) -> _Undecided | None:
        oldest = [entries[0] for own in self._by_host.values() for entries in own.decidable.values() if entries]
        return next((entry for entry in sorted(oldest, key=_number) if self._is_decided(entry, running)), None)

    def _is_decided(self, entry: _Undecided, running: Collection[str]) -> bool:
        listing, (voters, sure) = self._listing(entry), self._voters_after(entry)
        silent = {host for host in voters - listing if self.removal(host) is None}
        # The worst configuration has all who do not list it, and few who do.
        return len(sure & listing) > len(silent) and silent.isdisjoint(running)

    def _listing(self, entry: _Undecided) -> set[str]:
        return {
            reporter
            for reporter, (invokes, members) in self._lists.items()
            if invokes >= entry.number and role_in(members, entry.change.host) == entry.role
        }

    def _voters_after(self, entry: _Undecided) -> tuple[set[str], set[str]]:
        """The possible voters and the sure ones, if the change has happened."""
        roles = {host: self.possible_roles(host) for host in self.roles} | {entry.change.host: {entry.role}}
        return {h for h, own in roles.items() if VOTER in own}, {h for h, own in roles.items() if own == {VOTER}}

    def _add(self, change: Reconfigure, role: MemberRole) -> None:
        self._invokes += 1
        own = self._by_host[change.host]
        entry = _Undecided(change, role, self._invokes, is_ambiguous=role in self.possible_roles(change.host))
        self._undecided[change.change] = own.entries[change.change] = entry
        own.counts[role] += 1
        if not entry.is_ambiguous:
            own.decidable[role].append(entry)

    def _drop(self, entry: _Undecided) -> None:
        own = self._by_host[entry.change.host]
        del self._undecided[entry.change.change], own.entries[entry.change.change]
        own.counts[entry.role] -= 1
        if not entry.is_ambiguous:
            own.decidable[entry.role].remove(entry)

    def _apply(self, entry: _Undecided) -> None:
        """The change also replaces the earlier undecided ones of its host."""
        own = self._by_host[entry.change.host]
        self.roles[entry.change.host], own.last_decided = entry.role, entry.change
        while entry.change.change in own.entries:
            self._drop(next(iter(own.entries.values())))
