"""Which hosts are members now, as far as the controller knows.

The *members* of an instant are the hosts that may be members (`checker.membership`), less those whose removal the
system has accepted.  So a server is one from the `invoke` of its addition on.  Only members are aimed at by role, have
clients, and are waited for.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable, Sequence

from onethrone.checker.history import OpType
from onethrone.checker.membership import LEARNER, NONE, VOTER, MemberRole, Membership
from onethrone.checker.schema import Reconfigure


class CurrentMembers:
    """A part of `ClusterMonitor`, which updates it while it holds the `lock`."""

    def __init__(
        self,
        hosts: Sequence[str],
        observers: Iterable[str],
        candidates: Sequence[str],
        spares: Iterable[str],
        lock: threading.RLock,
    ) -> None:
        self._hosts = hosts
        self._candidates = candidates
        self._lock = lock
        self.spares = tuple(spares)
        """The hosts on which no server was ever to join."""
        self._is_removed: dict[str, bool] = {}
        """By host that a change was about, whether the last one removed it for certain.  The latest is last."""
        roles: dict[str, MemberRole] = dict.fromkeys(self._hosts, VOTER)
        roles.update(dict.fromkeys(observers, LEARNER))
        roles.update(dict.fromkeys((*self._candidates, *self.spares), NONE))
        self.membership = Membership(roles)
        """It follows the ops `reconfigure` and `members`.  Read it only while you hold the monitor's lock."""
        self._update_members()

    def on_change(self, type: OpType, change: Reconfigure) -> None:
        """Follow an op `reconfigure`."""
        self.membership.on_change(type, change)
        self.spares = tuple(host for host in self.spares if host != change.host)
        self._is_removed.pop(change.host, None)
        self._is_removed[change.host] = (type, change.action) == ("ok", "remove")

    def decide(self, running: set[str]) -> None:
        """Settle the changes on which the running servers agree."""
        if self._is_removed:
            self.membership.decide(running)
            self._update_members()

    def _update_members(self) -> None:
        roles = {host: self.membership.possible_roles(host) for host in self._hosts if not self._is_removed.get(host)}
        self.electors = tuple(host for host in roles if roles[host] != {NONE})
        """The members that elect a leader among themselves: with a lease, its store."""
        self.servers = tuple(host for host in roles if host in self.electors or host in self._candidates)
        self.observers = frozenset(host for host in self.electors if VOTER not in roles[host])

    def is_member(self, host: str) -> bool:
        """False for a spare host, and for a removed server.  Candidates for a lease count as members."""
        return host in self.servers

    def may_be_removed(self, host: str) -> bool:
        """Whether a host's server is no member, or its removal is under way."""
        with self._lock:
            is_leaving = any((change.host, change.action) == (host, "remove") for change in self.membership.undecided)
            return is_leaving or not self.is_member(host)

    def removed(self) -> tuple[str, ...]:
        """The hosts that a change was about and that are no members, the latest first."""
        return tuple(host for host in reversed(self._is_removed) if host not in self.servers)
