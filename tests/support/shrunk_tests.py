"""For tests of the pytest file that `shrink` writes for a case on hosts."""

from __future__ import annotations

from onethrone.harness.results.shrink_file import ShrunkCase


def measured(guarantee: str, failures: int, runs: int) -> ShrunkCase:
    """A case that violated the guarantee this often."""
    return ShrunkCase(guarantee, runs=runs, failures=failures)
