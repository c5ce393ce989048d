"""What a live cluster is doing now, by its servers' last reports.  No verdict rests on it.

`harness.common.leaders` says who leads, so a leader that is cut off leads until it steps down or has a successor.  With
a lease, the leader is the candidate that began to act last.  A leader that is paused is of no use to a test: then there
is none, until it resumes or has a successor.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from onethrone.harness import UsageError
from onethrone.harness.common.leaders import Leaders
from onethrone.harness.common.transitions import Transition
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.nemesis.formatting import join_names

ROLES = {"FOLLOWING": "follower", "OBSERVING": "observer", "LOOKING": "looking", "LEADING": "elected"}
GROUPS_LISTED = 10


class ClusterStatus:
    """Reads a monitor.  A `group` of None stands for all groups.  Safe to use from any thread."""

    def __init__(self, monitor: ClusterMonitor, hosts: Sequence[str], candidates: Collection[str]) -> None:
        self._monitor = monitor
        self._hosts = hosts
        self._candidates = candidates

    def leader(self, group: str | None = None, other_than: Collection[str] = ()) -> str | None:
        """The host that leads most groups; None unless each of them has a leader that is not in `other_than`."""
        leader, of_groups = self._monitor.read(lambda leaders: self._leaders(leaders, group))
        is_usable = all(
            host and host not in other_than and not self._monitor.processes.is_paused(host) for host in of_groups
        )
        return leader if is_usable else None

    def followers(self, leader: str, group: str | None = None) -> list[str]:
        """The other voters that run, whether or not they have joined the leader yet; or the waiting candidates."""
        view = self._monitor.view()
        if self._candidates:
            return [host for host in self._hosts if host in view.waiting and host != leader]
        left_out = {leader, *view.observers, *view.down}
        members = (host for host in self._hosts if self._reports(host, group))
        return [host for host in members if host not in left_out and not self._monitor.processes.is_paused(host)]

    def of_hosts(self, group: str | None = None) -> dict[str, tuple[str, int | None]]:
        """The role and the epoch of each host; with a `group`, of its members."""
        return {host: self._of_host(host, group) for host in self._hosts if not group or self._reports(host, group)}

    def describe(self) -> str:
        """Such as "n1 down, n2 leader (epoch 2), n3 follower (epoch 2)"."""
        word = self._monitor.epoch_word
        return ", ".join(
            f"{host} {role}" if epoch is None else f"{host} {role} ({word} {epoch})"
            for host, (role, epoch) in self.of_hosts().items()
        )

    def find_group(self, text: str | None) -> str | None:
        """The name of the group that has this name or label, such as "stream a" or "a".  Raises UsageError."""
        if text is None:
            return None
        labels = {name: self._monitor.labels.get(name, name) for name in self._groups(None) if name is not None}
        for name, label in reversed(labels.items()):
            if text in (name, label, label.partition(" ")[2]):
                return name
        listed, more = list(labels.values())[:GROUPS_LISTED], len(labels) - GROUPS_LISTED
        known = join_names([*listed, f"{more} more"] if more > 0 else listed) if labels else "none"
        raise UsageError(f"unknown group {text!r}", remedy=f"Known groups: {known}.")

    def _groups(self, group: str | None) -> list[str | None]:
        return list(dict.fromkeys(name for host in self._hosts for name in self._reports(host, group)))

    def _reports(self, host: str, group: str | None) -> dict[str | None, Transition | None]:
        return {name: report for name, report in self._monitor.reports(host).items() if group in (None, name)}

    def _leaders(self, leaders: Leaders, group: str | None) -> tuple[str | None, list[str | None]]:
        """The leader of these groups together, and that of each."""
        if self._candidates:
            holder = self._monitor.view().holder
            return holder, [holder]
        return leaders.leader(group), [leaders.leader(name) for name in self._groups(group)]

    def _of_host(self, host: str, group: str | None) -> tuple[str, int | None]:
        if not self._monitor.members.is_member(host):
            return ("removed" if host in self._monitor.view().removed else "spare"), None
        if not self._monitor.processes.all_running([host]):
            return "down", None
        if self._monitor.processes.is_paused(host):
            return "paused", None
        if host in self._candidates:
            # Users' tests compare this role with a string, so a new name would break them without a warning.
            return ("acting" if host in self._monitor.working() else "waiting"), None
        return self._as_reported(host, group)

    def _as_reported(self, host: str, group: str | None) -> tuple[str, int | None]:
        reports = self._reports(host, group)
        first = next(iter(reports.values()), None)
        epoch = first.epoch if first and len(reports) == 1 else None
        if self._monitor.read(lambda leaders: any(leaders.leads(host, name) for name in reports)):
            return "leader", epoch
        return ROLES[first.role] if first else "unknown", epoch
