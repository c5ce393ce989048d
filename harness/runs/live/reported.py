"""Separates the violations that are new at a checkpoint from those that earlier checkpoints reported.

Each checkpoint checks the whole history, so it finds the old violations again. Their messages and last ops may have
changed, because an overlap or a wait can continue, but their first op stays the same. Lost writes are different: every
later final read misses them again, which counts as new only if it misses more of them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from onethrone.checker.model.results import ViolationRecord


class ReportedViolations:
    """Remembers the violations that have already been reported to a test."""

    def __init__(self) -> None:
        self._counts: Counter[object] = Counter()

    def add(self, violations: Iterable[ViolationRecord]) -> list[ViolationRecord]:
        """Takes all violations of a verdict, sorted by time, and returns those that were not reported before."""
        counts: Counter[object] = Counter()
        new = []
        for violation in violations:
            if violation.guarantee == "durability":
                key = violation.code, *violation.servers, *map(violation.numbers.get, ("first", "lost", "values"))
                is_new = key not in self._counts and key not in counts
            else:
                key = violation.code, violation.group, min(violation.ops, default=None)
                is_new = counts[key] >= self._counts[key]
            counts[key] += 1
            if is_new:
                new.append(violation)
        self._counts |= counts
        return new
