"""Decides which member is the leader, from a pod label or a Lease that may be stale.

A pod *claims* the leadership when it gains the label, or renews the Lease. The rules:

1.  The newest claim wins, so there is never more than one leader. A pod that still has the label from an older claim
    is neither a leader nor a follower.
2.  A claim ends when the label is removed, the Lease expires, or the container exits.
3.  A restarted container inherits the label, and if it leads again, it has no reason to set the label a second time.
    So a label without a claim counts once it has been the only one for a while, on a pod that is ready.
4.  Every other running member is a follower while its pod is ready.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass

from onethrone.systems import HostTime, StateReport

INHERITED_S = 10.0
"""The longest time that a restarted leader gets to remove an inherited label, before the label is believed."""


@dataclass
class Member:
    """What is known about the current pod of a member."""

    uid: str = ""
    has_label: bool = False
    is_ready: bool = True
    is_running: bool = True


class LeaderClaims:
    """Tracks the members' claims. It is not thread-safe, and all times are in seconds on one monotonic clock."""

    def __init__(self, hosts: Iterable[str], leader: str, detect_s: float) -> None:
        self.members = {host: Member() for host in hosts}
        self._detect_s = detect_s
        self._claimant = leader
        """The member that made the newest claim, even if that claim has ended."""
        self._expires_s = math.inf
        self._unclaimed: tuple[str | None, float] = (None, 0.0)
        """The member whose label may come to count without a claim, and since when that has been so."""

    def claim(self, host: str, expires_s: float = math.inf) -> None:
        """Makes a member the leader."""
        self._claimant, self._expires_s = host, expires_s

    def end_claim(self, host: str | None = None) -> None:
        """Ends this member's claim, if it has one. Without a host, it ends anybody's claim."""
        if host in (None, self._claimant):
            self._expires_s = -math.inf

    def on_pod(self, host: str, uid: str, *, has_label: bool, is_ready: bool) -> None:
        """Notes the state of a member's pod. A label that a pod was created with is no claim."""
        member = self.members[host]
        if has_label and not member.has_label and uid == member.uid:
            self.claim(host)
        elif member.has_label and not has_label:
            self.end_claim(host)
        member.uid, member.has_label, member.is_ready = uid, has_label, is_ready

    def states(self, now_s: float, *, has_faults: bool) -> dict[str, StateReport]:
        """Returns the state of each running member, unless it is unknown. The leader comes last."""
        self._believe_lasting_label(now_s, has_faults)
        states = {}
        for host in sorted(self.members, key=lambda host: host == self._claimant):
            member = self.members[host]
            if not member.is_running:
                continue
            if host == self._claimant and now_s < self._expires_s:
                states[host] = StateReport(HostTime(), "LEADING", host, established=True)
            elif not member.has_label:
                states[host] = StateReport(HostTime(), "FOLLOWING" if member.is_ready else "LOOKING")
            elif host != self._claimant:
                states[host] = StateReport(HostTime(), "LOOKING", extra={"stale_label": True})
        return states

    def _believe_lasting_label(self, now_s: float, has_faults: bool) -> None:
        """Makes a ready member the leader once it has been the only one with the label for long enough."""
        labeled = [host for host, member in self.members.items() if member.has_label]
        host = labeled[0] if len(labeled) == 1 else None
        if host and not (self.members[host].is_running and self.members[host].is_ready):
            host = None
        if host != self._claimant and has_faults:  # a fault may keep a deposed leader from removing its label
            host = None
        if host != self._unclaimed[0]:
            self._unclaimed = (host, now_s)
        wait_s = min(INHERITED_S, self._detect_s) if host == self._claimant else self._detect_s
        if host and now_s - self._unclaimed[1] >= wait_s:
            self.claim(host)

    def on_exit(self, host: str) -> None:
        """Notes that a member's container has exited. It may have been restarted already."""
        self.end_claim(host)
        self._unclaimed = (None, 0.0)
