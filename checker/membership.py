"""Who is a member, and who votes, at each instant (docs/judging.md, "Changes of membership").

The model.  A run declares all its hosts at the start, spare ones too.  A host is a *voter*, a *learner*, or no member.
A *change* gives one host another role.  The controller records it as the op `reconfigure`, and records what each server
lists as its configuration as the op `members`.  While a change is *undecided*, its host has more than one possible
role, so there are several possible configurations.  An accusation must hold under all of them.

The rules:

1.  A change is undecided from its `invoke` on.  Its `ok` does not decide it: other voters may not know it yet.
2.  It is decided when every running voter of the new configuration has listed it since, and those are a majority.
3.  A list without it decides nothing, since it may still commit.  So a list that the host's earlier role explains as
    well counts only after the change's `ok`.
4.  A change that the system refused (`fail`) did not happen.

Example: n4 joins three voters.

    >>> membership = Membership({"n1": VOTER, "n2": VOTER, "n3": VOTER, "n4": NONE})
    >>> membership.on_change("invoke", Reconfigure("f1.1", "add-voter", "n4"))
    >>> [sorted(voters) for voters in membership.voter_sets()]
    [['n1', 'n2', 'n3'], ['n1', 'n2', 'n3', 'n4']]
    >>> for host in ("n1", "n2", "n4"):
    ...     membership.on_members(host, Members(("n1", "n2", "n3", "n4")))
    >>> membership.decide(running={"n1", "n2", "n3", "n4"}), membership.decide(running={"n1", "n2", "n4"})
    ([], [Reconfigure(change='f1.1', action='add-voter', host='n4', fault='', via='', empty=False)])
    >>> membership.members
    Members(voters=('n1', 'n2', 'n3', 'n4'), learners=())
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from itertools import product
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


@dataclass
class _Undecided:
    change: Reconfigure
    is_ambiguous: bool
    """Whether a list could show the new role although the change has not happened."""
    reported_by: set[str] = field(default_factory=set)


class Membership:
    """The possible roles of a run's hosts after the ops so far.

    Args:
        roles: The role of each host at the start, in the order of their sids.
    """

    def __init__(self, roles: Mapping[str, MemberRole]) -> None:
        self.roles = dict(roles)
        """Each host's role after the changes that are decided."""
        self._undecided: dict[str, _Undecided] = {}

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

    def possible_roles(self, host: str) -> set[MemberRole]:
        """The roles that a host may have now."""
        return {self.roles[host], *(ROLE_AFTER[change.action] for change in self.undecided if change.host == host)}

    def voter_sets(self) -> list[frozenset[str]]:
        """The voters of every possible configuration, smallest first."""
        choices = [{host if role == VOTER else "" for role in self.possible_roles(host)} for host in self.roles]
        return sorted({frozenset(hosts) - {""} for hosts in product(*choices)}, key=lambda s: (len(s), sorted(s)))

    def on_change(self, type: str, change: Reconfigure) -> None:
        """Takes an op `reconfigure` of this type."""
        if type == "invoke":
            is_ambiguous = ROLE_AFTER[change.action] in self.possible_roles(change.host)
            self._undecided[change.change] = _Undecided(change, is_ambiguous)
        elif type == "fail":
            self._undecided.pop(change.change, None)
        elif type == "ok" and change.change in self._undecided:
            self._undecided[change.change].is_ambiguous = False

    def on_members(self, reporter: str, members: Members) -> None:
        """Takes what a server lists."""
        for entry in self._undecided.values():
            if role_in(members, entry.change.host) == ROLE_AFTER[entry.change.action]:
                entry.reported_by.add(reporter)
            else:
                entry.reported_by.discard(reporter)

    def decide(self, running: Collection[str]) -> list[Reconfigure]:
        """Applies the changes that are decided, given the hosts whose servers may be running, and returns them."""
        decided = []
        while entry := next((each for each in self._undecided.values() if self._is_decided(each, running)), None):
            self._apply(entry.change)
            decided.append(entry.change)
        return decided

    def _is_decided(self, entry: _Undecided, running: Collection[str]) -> bool:
        host = entry.change.host
        own = {host} if ROLE_AFTER[entry.change.action] == VOTER else set()
        return not entry.is_ambiguous and all(
            2 * len(voters & entry.reported_by) > len(voters) and voters.intersection(running) <= entry.reported_by
            for voters in ((others - {host}) | own for others in self.voter_sets())
        )

    def _apply(self, change: Reconfigure) -> None:
        """The change also replaces the earlier undecided ones of its host."""
        self.roles[change.host] = ROLE_AFTER[change.action]
        changes = self.undecided
        for earlier in changes[: changes.index(change) + 1]:
            if earlier.host == change.host:
                del self._undecided[earlier.change]
