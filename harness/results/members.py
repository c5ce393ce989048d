"""Tracks which hosts are cluster members right now, as far as the controller knows.

The current *members* are the hosts that may be members (`checker.model.membership`), except those whose removal the
system has accepted. So a server counts as a member from the `invoke` op of its addition. Only members are targeted by
role, get clients, and are waited for.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable, Sequence

from onethrone.checker.history import OpType
from onethrone.checker.model.membership import LEARNER, NONE, VOTER, MemberRole, Membership
from onethrone.checker.model.schema import Reconfigure


class CurrentMembers:
    """The current cluster membership. `ClusterMonitor` owns this object, and updates it while holding `lock`."""

    def __init__(
        self,
        hosts: Sequence[str],
        observers: Iterable[str],
        contenders: Sequence[str],
        spares: Iterable[str],
        lock: threading.RLock,
    ) -> None:
        self._hosts = hosts
        self._contenders = contenders
        self._lock = lock
        self.spares = tuple(spares)
        """The spare hosts that no membership change has used yet."""
        self._is_removed: dict[str, bool] = {}
        """For each host in a membership change, whether its last change certainly removed it. Most recent last."""
        roles: dict[str, MemberRole] = dict.fromkeys(self._hosts, VOTER)
        roles.update(dict.fromkeys(observers, LEARNER))
        roles.update(dict.fromkeys((*self._contenders, *self.spares), NONE))
        self.membership = Membership(roles)
        """Updated from the `reconfigure` and `members` ops. Read it only while holding the monitor's lock."""
        self._update_members()

    def on_change(self, type: OpType, change: Reconfigure) -> None:
        """Updates the membership from a `reconfigure` op of the given op type."""
        self.membership.on_change(type, change)
        self.spares = tuple(host for host in self.spares if host != change.host)
        self._is_removed.pop(change.host, None)
        self._is_removed[change.host] = (type, change.action) == ("ok", "remove")

    def decide(self, running: set[str]) -> None:
        """Marks the pending membership changes as decided if the `running` servers agree on their outcome."""
        if self._is_removed:
            self.membership.decide(running)
            self._update_members()

    def _update_members(self) -> None:
        """Recomputes `electors`, `servers` and `observers` from the roles that each host may have."""
        roles = {host: self.membership.possible_roles(host) for host in self._hosts if not self._is_removed.get(host)}
        self.electors = tuple(host for host in roles if roles[host] != {NONE})
        """The members that elect a leader among themselves."""
        self.servers = tuple(host for host in roles if host in self.electors or host in self._contenders)
        self.observers = frozenset(host for host in self.electors if VOTER not in roles[host])

    def is_member(self, host: str) -> bool:
        """Returns False for a spare host or a removed server. `ClusterMonitor.contenders` count as members."""
        return host in self.servers

    def may_be_removed(self, host: str) -> bool:
        """Returns True if the host's server is not a member, or its removal is in progress."""
        with self._lock:
            is_leaving = any((change.host, change.action) == (host, "remove") for change in self.membership.undecided)
            return is_leaving or not self.is_member(host)

    def removed(self) -> tuple[str, ...]:
        """Returns the hosts that took part in a membership change and are not members now, most recent first."""
        return tuple(host for host in reversed(self._is_removed) if host not in self.servers)
