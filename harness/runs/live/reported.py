"""Tells the violations that are new at a checkpoint from those of earlier ones.

Each checkpoint judges the whole history, so it finds the old violations again.  Their messages and their last ops may
have changed, since an overlap or a wait can go on.  Their first op stays.  Lost values are different: every later final
read lacks them again, and that is news only if it lacks more of them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from onethrone.checker.results import Violation


class ReportedViolations:
    """The violations that a test has been given."""

    def __init__(self) -> None:
        self._counts: Counter[object] = Counter()

    def add(self, violations: Iterable[Violation]) -> list[Violation]:
        """Take all violations of a verdict, by time.  Returns the new ones."""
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
            new += [violation] if is_new else []
        self._counts |= counts
        return new
