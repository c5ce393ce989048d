"""The current state of a live cluster, according to its servers' last reports. No verdict depends on it.

`harness.results.timeline.leaders` decides who leads, so an isolated leader counts until it steps down or has a
successor. A paused leader is of no use to a test, so there is no leader until it resumes or has a successor.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from onethrone.harness import UsageError
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.timeline.leaders import Leaders
from onethrone.harness.results.timeline.transitions import ServerTransition
from onethrone.nemesis.formatting import join_names

ROLES = {"FOLLOWING": "follower", "OBSERVING": "observer", "LOOKING": "looking", "LEADING": "elected"}
GROUPS_LISTED = 10


class ClusterStatus:
    """Answers a test's questions about roles from the monitor. A `group` of None means all groups. Thread-safe.

    If others than the servers compete, their roles come from the monitor's `ClusterView`.
    """

    def __init__(self, monitor: ClusterMonitor, hosts: Sequence[str]) -> None:
        self.monitor = monitor
        self.hosts = hosts

    def leader(self, group: str | None = None, other_than: Collection[str] = ()) -> str | None:
        """Returns the group's leader or, with several groups, the host that leads most of them.

        Returns None if any of the groups has no leader, or its leader is paused or in `other_than`.
        """
        leader, of_groups = self.monitor.read(lambda leaders: self._leaders_of(leaders, group))
        is_usable = all(
            host and host not in other_than and not self.monitor.processes.is_paused(host) for host in of_groups
        )
        return leader if is_usable else None

    def followers(self, leader: str, group: str | None = None) -> list[str]:
        """Returns the other voters that are running and not paused, even if they have not joined the leader yet."""
        view = self.monitor.view()
        if view.contenders:
            return [host for host in self.hosts if host in view.standbys and host != leader]
        left_out = {leader, *view.observers, *view.down}
        members = (host for host in self.hosts if self._reports(host, group))
        return [host for host in members if host not in left_out and not self.monitor.processes.is_paused(host)]

    def of_hosts(self, group: str | None = None) -> dict[str, tuple[str, int | None]]:
        """Returns the role and epoch of each host, or of each member of `group`."""
        return {host: self._of_host(host, group) for host in self.hosts if not group or self._reports(host, group)}

    def describe(self) -> str:
        """Returns a summary such as "n1 down, n2 leader (epoch 2), n3 follower (epoch 2)"."""
        word = self.monitor.epoch_word
        return ", ".join(
            f"{host} {role}" if epoch is None else f"{host} {role} ({word} {epoch})"
            for host, (role, epoch) in self.of_hosts().items()
        )

    def find_group(self, text: str | None) -> str | None:
        """Returns the name of the group with this name or label, such as "stream a" or "a". Raises UsageError."""
        if text is None:
            return None
        labels = {name: self.monitor.labels.get(name, name) for name in self._groups(None) if name is not None}
        for name, label in reversed(labels.items()):
            if text in (name, label, label.partition(" ")[2]):
                return name
        listed, more = list(labels.values())[:GROUPS_LISTED], len(labels) - GROUPS_LISTED
        known = join_names([*listed, f"{more} more"] if more > 0 else listed) if labels else "none"
        raise UsageError(f"unknown group {text!r}", remedy=f"Known groups: {known}.")

    def _groups(self, group: str | None) -> list[str | None]:
        """Returns the names of all groups or, if `group` is given, only that name."""
        return list(dict.fromkeys(name for host in self.hosts for name in self._reports(host, group)))

    def _reports(self, host: str, group: str | None) -> dict[str | None, ServerTransition | None]:
        """Returns the host's last report for each of its groups, or only for `group` if that is given."""
        return {name: report for name, report in self.monitor.reports(host).items() if group in (None, name)}

    def _leaders_of(self, leaders: Leaders, group: str | None) -> tuple[str | None, list[str | None]]:
        """Returns the overall leader of the selected groups, and a list with the leader of each."""
        if self.monitor.contenders:
            leader = self.monitor.view().tested_leader
            return leader, [leader]
        return leaders.leader(group), [leaders.leader(name) for name in self._groups(group)]

    def _of_host(self, host: str, group: str | None) -> tuple[str, int | None]:
        """Returns a host's role, such as "leader", "down" or "spare", and its epoch if it has one."""
        if not self.monitor.members.is_member(host):
            return ("removed" if host in self.monitor.view().removed else "spare"), None
        if not self.monitor.processes.all_running([host]):
            return "down", None
        if self.monitor.processes.is_paused(host):
            return "paused", None
        if role := self.monitor.view().contender_roles.get(host):
            return role, None
        return self._reported_role(host, group)

    def _reported_role(self, host: str, group: str | None) -> tuple[str, int | None]:
        """Returns a running server's role and epoch from its reports. The epoch is None with several groups."""
        reports = self._reports(host, group)
        first = next(iter(reports.values()), None)
        epoch = first.epoch if first and len(reports) == 1 else None
        if self.monitor.read(lambda leaders: any(leaders.leads(host, name) for name in reports)):
            return "leader", epoch
        return ROLES[first.role] if first else "unknown", epoch
