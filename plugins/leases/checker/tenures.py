"""Turns the lock service's answers into tenures, and work reports into proofs of work (checker/rules.md, "Ownership").

A *tenure* is a period in which one key has one owner. Its bounds are generous, because a change happened somewhere in
the window of the `locks` op that reports it:

    locks ops    |--window--| a                       |--window--| nobody
    tenure of a  |-----------------------------------------------|

Where an owner may have been missed, the key gets an *unseen* tenure, which stands for any number of owners. That is
before the first op, after the last op, and in sampled periods unless the key had the same owner on both sides.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

from onethrone.checker.facts.intervals import FOREVER, Intervals
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.plugins.leases.checker.candidates import earliest, lease_of


@dataclass(eq=False)
class LockTenure:
    """A period in which a key may have had one owner, in ns since the start of the run."""

    key: str
    owner: str | None
    """The owner's name, or None for an unseen tenure."""
    since: int
    until: int
    began: Op | None = None
    """The `locks` op that first shows this owner."""
    ended: Op | None = None
    """The `locks` op that first shows another owner, or none."""
    follows_rival: bool = False
    """Whether the key passed to this owner straight from another."""

    @property
    def has_expired(self) -> bool:
        """Whether the tenure ended because the owner's time had certainly run out."""
        return self.ended is not None and self.key in self.ended.value.expired

    @property
    def seen_at(self) -> int:
        """The time by which the tenure had certainly begun."""
        return self.began.latest if self.began else self.since

    @property
    def lasted(self) -> int:
        """The time until which the tenure certainly lasted."""
        return unchanged_until(self.ended) if self.ended else self.until


class WorkProof(NamedTuple):
    """A proof that a candidate printed an ACT line between two times, in ns."""

    since: int
    until: int
    report: Op
    """The `act` op of that line, or the one into which the line was collapsed."""

    @property
    def time(self) -> int:
        """The time to show for the line."""
        return min(self.until, self.report.time)


def unchanged_until(op: Op) -> int:
    """Returns the time until which the owners were certainly still those of the `locks` op before this one."""
    window_ns: int = op.value.window_ns
    return op.earliest - window_ns


@derived
def sampled(table: Table) -> Intervals:
    """Returns the times at which replies may have reached candidates unseen, between the first and last `locks` op."""
    return Intervals((last.earliest, op.latest) for last, op in pairwise(table.ops("locks")) if op.value.is_sampled)


@derived
def seen_tenures(table: Table) -> dict[str, list[LockTenure]]:
    """Maps each key to the tenures that the lock service showed, in order."""
    ops = table.ops("locks")
    by_key: dict[str, list[LockTenure]] = defaultdict(list)
    held: dict[str, LockTenure] = {}
    for op in ops:
        for key, owner in op.value.changes.items():
            if key in held and held[key].owner == owner:
                continue
            previous = held.pop(key, None)
            if previous:
                previous.until, previous.ended = op.latest, op
            if owner is not None:
                held[key] = LockTenure(
                    key, owner, unchanged_until(op), ops[-1].latest, op, follows_rival=bool(previous)
                )
                by_key[key].append(held[key])
    return dict(by_key)


def all_tenures(table: Table, key: str) -> list[LockTenure]:
    """Returns the seen and the unseen tenures of a key, sorted by when they may have begun."""
    ops = table.ops("locks")
    tenures, free_since = [LockTenure(key, None, -FOREVER, ops[0].latest)], -FOREVER
    for tenure in seen_tenures(table)[key]:
        tenures += [*_unseen(table, key, free_since, tenure.seen_at), tenure]
        free_since = tenure.lasted
    tenures += [*_unseen(table, key, free_since, FOREVER), LockTenure(key, None, unchanged_until(ops[-1]), FOREVER)]
    # Clock errors can make a tenure seem to begin before its predecessor.
    for later, earlier in pairwise(reversed(tenures)):
        earlier.since = min(earlier.since, later.since)
    return tenures


def _unseen(table: Table, key: str, since: int, until: int) -> Iterator[LockTenure]:
    """Yields an unseen tenure for each sampled period between two times."""
    for start, end in sampled(table).within(since, until):
        yield LockTenure(key, None, start, end)


# ---- proofs of work --------------------------------------------------------------------------------------------------


def first_work(table: Table, host: str, since: int, until: int) -> WorkProof | None:
    """Returns the first proof of a candidate's work that ends between two times, or None."""
    reports = table.by_host("act")[host]
    position = bisect_left(reports, since, key=attrgetter("latest"))
    if position == len(reports):
        return None
    report = reports[position]
    if report.value.folded and position:
        start = max(since, reports[position - 1].latest)
        if (end := start + _collapsed_ns(report)) < min(until, report.earliest):
            return WorkProof(start, end, report)
    return _line(table, report) if report.latest < until else None


def last_work(table: Table, host: str, since: int, until: int) -> WorkProof | None:
    """Returns the last proof of a candidate's work that ends between two times, or None."""
    reports = table.by_host("act")[host]
    position = bisect_left(reports, until, key=attrgetter("latest"))
    if not position:
        return None
    previous = reports[position - 1]
    if position < len(reports) and reports[position].value.folded:
        end = min(until - 1, reports[position].earliest)
        if (start := end - _collapsed_ns(reports[position])) >= max(since, previous.latest):
            return WorkProof(start, end, reports[position])
    return _line(table, previous) if previous.latest >= since else None


def _line(table: Table, report: Op) -> WorkProof:
    """Returns when the line of a recorded work report was printed. A probe has no line, but only a window."""
    if lease_of(table).probed:
        return WorkProof(earliest(report), report.latest, report)
    return WorkProof(max(earliest(report), report.earliest - report.value.unread_ns), report.latest, report)


def _collapsed_ns(report: Op) -> int:
    """Returns the length of a period that certainly contains one of the lines that led up to a folded report."""
    longest_ns: int = max(report.value.gap_ns, report.value.window_ns)
    return 2 * (longest_ns + (report.time_error or 0))
