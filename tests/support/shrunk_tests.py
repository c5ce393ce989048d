"""For tests of the pytest file that `shrink` writes for a case on hosts."""

from __future__ import annotations

from onethrone.harness.results.shrink_file import Case


def measured(guarantee: str, failures: int, runs: int) -> Case:
    """A case that broke the promise this often."""
    return Case(guarantee, runs=runs, failures=failures)
