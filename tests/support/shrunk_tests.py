"""For tests of the pytest file that `shrink` writes for a case on hosts."""

from __future__ import annotations

from onethrone.harness.results.shrink_file import ShrunkOnHosts


def measured(promise: str, failures: int, runs: int) -> ShrunkOnHosts:
    """The result of a search whose smallest case broke the promise this often."""
    return ShrunkOnHosts(promise, "", 3, 1, 1, [], "runs/1", runs, failures, runs, failures, runs, 0.0, whole=True)
