"""A fact, when it holds, and a doubt: what the table is made of (docs/checking.md, "The facts")."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final, Literal, NamedTuple

from onethrone.checker.facts.intervals import FOREVER, NEVER, Intervals, union
from onethrone.checker.results import Reason

SLOWING: Final = ("clock", "disk", "cpu", "name", "program")
"""The effects on a host under which its server goes on, but may be late."""
ON_HOSTS: Final = ("down", "paused", "data", *SLOWING)
ON_LINKS: Final = ("drops", "degraded", "names")
EFFECTS: Final = (*ON_HOSTS, *ON_LINKS, "unknown")
"""What faults do to servers and to the links between them (`checker.facts.faults`)."""
IMPAIRING: Final = (*ON_HOSTS, "unknown", "stopping", "absent")
"""A server is *healthy* while none of these holds for its host."""


class Fact(NamedTuple):
    """Something that holds at some times.  The module that adds a `kind` to the table says what it means."""

    kind: str
    host: str = ""
    peer: str = ""
    """The other end of a link, or the leader that a follower names."""
    epoch: int | None = None


View = Literal["sure", "may", "recorded"]
"""A field of `Extent`."""


class Extent(NamedTuple):
    """When a fact holds."""

    sure: Intervals = NEVER
    may: Intervals = NEVER
    recorded: Intervals = NEVER
    """By the ops, taken at face value.  It is for figures and pictures, and measures no wait."""

    @classmethod
    def exactly(cls, times: Intervals) -> Extent:
        """Returns the extent of a fact that is in no doubt."""
        return cls(times, times, times)

    @classmethod
    def union(cls, extents: Collection[Extent]) -> Extent:
        """Returns when any of several facts holds."""
        return next(iter(extents)) if len(extents) == 1 else cls(*map(union, zip(*extents, strict=True)))

    def seen(self, view: View) -> Intervals:
        """Returns the field with this name."""
        times: Intervals = getattr(self, view)
        return times


Rows = Iterable[tuple[Fact, Extent]]

Proof = Literal["presence", "lines", "order", "absence", "voters", "exit", "wait"]
"""What a violation can rest on: ops that are there; that the file lacks no line; the order of a host's reports; that a
host reported nothing else; who the voters were; that nothing unrecorded made a server exit, or made it miss a bound."""


class Uncertainty(NamedTuple):
    """For this `reason`, proofs of these types cannot be trusted in a span of time, in ns."""

    reason: Reason
    proofs: tuple[Proof, ...]
    since: int = -FOREVER
    until: int = FOREVER
    hosts: frozenset[str] | None = None
    """Whose proofs it concerns.  None means everybody's."""

    def concerns(self, proofs: Collection[Proof], hosts: Iterable[str]) -> bool:
        """Whether it applies to a proof about these hosts, whatever the time."""
        is_about_them = self.hosts is None or not self.hosts.isdisjoint(hosts)
        return is_about_them and any(proof in proofs for proof in self.proofs)
