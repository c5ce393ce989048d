"""What a live cluster is doing now, by its servers' last reports.  No verdict rests on it.

The rule for who leads: of the servers that say that they lead a group, only those of the highest epoch count, and
only if they are neither down nor paused.  So a leader that is cut off leads until it steps down or has a successor.
With a lease, the leader is the candidate that began to act last.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from typing import Any

from onethrone.harness import UsageError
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
        if self._candidates:
            acting = next((host for host in self._monitor.acting() if not self._monitor.is_paused(host)), None)
            return None if acting in other_than else acting
        leaders = [self._leader_of(name, other_than) for name in self._groups(group)]
        if not leaders or None in leaders:
            return None
        target = self._monitor.view().leader  # on a tie, agree with the faults' target "leader"
        return target if target in leaders else Counter(leaders).most_common(1)[0][0]

    def followers(self, leader: str, group: str | None = None) -> list[str]:
        """The other voters that run, whether or not they have joined the leader yet; or the waiting candidates."""
        view = self._monitor.view()
        if self._candidates:
            return [host for host in self._hosts if host in view.waiting and host != leader]
        left_out = {leader, *view.observers, *view.down}
        members = (host for host in self._hosts if self._reports(host, group))
        return [host for host in members if host not in left_out and not self._monitor.is_paused(host)]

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
        raise UsageError(f"there is no group {text!r}", remedy=f"The cluster has {known}.")

    def _groups(self, group: str | None) -> list[str | None]:
        return list(dict.fromkeys(name for host in self._hosts for name in self._reports(host, group)))

    def _reports(self, host: str, group: str | None) -> dict[str | None, dict[str, Any]]:
        return {name: report or {} for name, report in self._monitor.reports(host).items() if group in (None, name)}

    def _leader_of(self, group: str | None, other_than: Collection[str]) -> str | None:
        running = [host for host in self._hosts if self._monitor.all_running([host])]
        reports = {host: self._reports(host, group).get(group, {}) for host in running}
        epochs = {host: report.get("epoch") or 0 for host, report in reports.items() if _leads(report)}
        newest = [host for host, epoch in epochs.items() if epoch == max(epochs.values())]
        usable = [host for host in newest if host not in other_than and not self._monitor.is_paused(host)]
        latest = self._monitor.newest_leader()
        return latest if latest in usable else next(iter(usable), None)

    def _of_host(self, host: str, group: str | None) -> tuple[str, int | None]:
        if not self._monitor.all_running([host]):
            return "down", None
        if self._monitor.is_paused(host):
            return "paused", None
        if host in self._candidates:
            return ("acting" if host in self._monitor.acting() else "waiting"), None
        reports = list(self._reports(host, group).values())
        report = next(filter(_leads, reports), reports[0] if reports else {})
        role = "leader" if _leads(report) else ROLES.get(report.get("role", ""), "unknown")
        return role, report.get("epoch") if len(reports) == 1 else None


def _leads(report: dict[str, Any]) -> bool:
    return report.get("role") == "LEADING" and bool(report.get("established"))
