"""Which servers and links each fault hit, and a quick way to find the faults of a span of time.

As in the checkers, a fault is known by its effects (docs/history.md, "Nemesis ops").  Here it counts for the whole time
in which it may have been in force, from the request to start it until its verified end.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from itertools import accumulate
from typing import Any, NamedTuple

from onethrone.checker.facts.fact import SLOWING
from onethrone.harness.common.timeline import InjectedFault, Timeline
from onethrone.nemesis.faults import FAULT_TYPES

Links = frozenset[tuple[str, str]]
"""Pairs of hosts, each in both orders."""


class Impact(NamedTuple):
    """What one fault did from `since` to `until`, in nanoseconds of the run."""

    fault: InjectedFault
    since: int
    until: int
    down: frozenset[str]
    paused: frozenset[str]
    impaired: frozenset[str]
    """The hosts whose clocks, disks or CPUs it hit."""
    asked: frozenset[str]
    """The hosts whose servers it asked to step down."""
    cut_links: Links
    """Cut in at least one direction."""
    degraded: Links

    def keeps_from(self, host: str, peer: str) -> bool:
        """Whether it keeps `peer` from answering `host`."""
        return peer in self.down or peer in self.paused or (host, peer) in self.cut_links

    def touches(self, host: str) -> bool:
        """Whether it has any effect on the server, or on one of its links."""
        on_host = host in self.down or host in self.paused or host in self.impaired
        return on_host or any(host in link for links in (self.cut_links, self.degraded) for link in links)


class FaultIndex:
    """The faults of a timeline that may have happened."""

    def __init__(self, timeline: Timeline) -> None:
        faults = sorted((fault for fault in timeline.faults.values() if fault.happened), key=lambda fault: fault.since)
        self._impacts = [_impact(fault, timeline.until(fault)) for fault in faults]
        self._latest_end = list(accumulate((impact.until for impact in self._impacts), max))

    def during(self, since: int, until: int) -> list[Impact]:
        """Those that may have been in force at some time from `since` to `until`, by their start."""
        last = bisect_right(self._impacts, until, key=lambda impact: impact.since)
        return [
            impact for impact in self._impacts[bisect_left(self._latest_end, since) : last] if impact.until >= since
        ]


def _impact(fault: InjectedFault, until: int) -> Impact:
    def hosts(*names: str) -> frozenset[str]:
        return frozenset(host for effect in fault.effects for name in names for host in effect.get(name) or ())

    def links(name: str) -> Links:
        by_host = [pair for effect in fault.effects for pair in (effect.get(name) or {}).items()]
        pairs = {(host, peer) for host, peers in by_host for peer in peers if peer != host}
        return frozenset(pairs | {(peer, host) for host, peer in pairs})

    on_hosts = hosts("down"), hosts("paused"), hosts(*SLOWING)
    asked = frozenset(fault.targets if _request(fault).get("do") == "step-down" else ())
    return Impact(fault, fault.since, until, *on_hosts, asked, links("drops"), links("degraded") | links("names"))


def is_graceful(fault: InjectedFault) -> bool:
    """Whether a fault that takes servers down lets them shut down in order."""
    return bool(fault.parameters.get("how", _request(fault).get("how")) == "stop")


def _request(fault: InjectedFault) -> dict[str, Any]:
    return getattr(FAULT_TYPES.get(fault.type), "request", {})
