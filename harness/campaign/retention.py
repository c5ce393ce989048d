"""Which passing run on hosts a campaign removes when it has more than its plan keeps.

1.  Runs that the morning page points to go last: each target's slowest elections, its longest times, and the first
    run with each error that its servers reported.
2.  Other runs with reported errors go just before those.
3.  Among equals, the one that is closest to its predecessor goes, so that the rest is spread over the campaign.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

import msgspec

from onethrone.harness.campaign.outcome import JobOutcome

SLOWEST = 3
"""Number of a system's slowest elections that the morning page shows."""


class Highlights(NamedTuple):
    """What may make a passing run worth reading."""

    target: str
    slowest_ms: list[float]
    longest_s: tuple[float | None, ...]
    """The fields of `LongestTimes`, the longest overlap that no lease can prevent, and the longest fast miss."""
    errors: set[str]
    """The signatures of the errors that its servers reported."""

    @classmethod
    def of(cls, target: str, outcome: JobOutcome) -> Highlights:
        slowest_ms = [election.ms for election in outcome.coverage.slowest[:SLOWEST]]
        errors = {error.signature for error in outcome.reported_errors}
        listed_s = (outcome.limited.longest_s, outcome.misses.longest_s)
        return cls(target, slowest_ms, (*msgspec.structs.astuple(outcome.longest), *listed_s), errors)


def next_to_remove(runs: Mapping[str, Highlights]) -> str:
    """One of these job ids, which are in the order in which they were counted."""
    targets = {run.target for run in runs.values()}
    linked = set().union(*(_linked({n: run for n, run in runs.items() if run.target == t}) for t in targets))
    ages = [int(name[1:]) for name in runs]
    gaps = {name: later - earlier for name, earlier, later in zip(runs, [0, *ages], ages, strict=False)}
    return min(runs, key=lambda name: (name in linked, bool(runs[name].errors), gaps[name]))


def _linked(runs: Mapping[str, Highlights]) -> set[str]:
    """Those of one target's runs that the morning page points to."""
    elections = sorted(((ms, name) for name, run in runs.items() for ms in run.slowest_ms), key=lambda each: -each[0])
    first_with_error = {error: name for name in reversed(list(runs)) for error in runs[name].errors}
    linked = {*(name for _, name in elections[:SLOWEST]), *first_with_error.values()}
    for times_s in zip(*(run.longest_s for run in runs.values()), strict=True):
        if longest_s := max(time_s or 0 for time_s in times_s):
            linked.add(list(runs)[times_s.index(longest_s)])
    return linked
