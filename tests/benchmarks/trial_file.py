"""The raw results of `make search`: how long searches took to find planted bugs, one line of JSON for each trial."""

from __future__ import annotations

import math
import statistics
from collections.abc import Sequence
from pathlib import Path

import msgspec

FILE = Path("tests/benchmarks/search.jsonl")
RANDOM, GUIDED = "random", "guided"
CENSORED_S = 60.0
"""Seconds of one core after which a trial is given up."""
PROVENANCE = "The trials are from commit 7ac3c3d, whose seeds drew faults with fixed times."
"""For the pages that quote `FILE`.  Change it when you empty that file."""


class SearchTrial(msgspec.Struct, frozen=True):
    """One search for one bug.  `arm` is `RANDOM`, `GUIDED`, or a guided search with a part turned off."""

    bug: str
    arm: str
    number: int
    found: bool
    core_s: float
    runs: int
    date: str


def read(file: Path) -> dict[tuple[str, str], list[SearchTrial]]:
    """Read the trials, grouped by bug and arm. Raises OSError and msgspec.DecodeError."""
    trials: dict[tuple[str, str], list[SearchTrial]] = {}
    for trial in msgspec.json.Decoder(SearchTrial).decode_lines(file.read_bytes()):
        trials.setdefault((trial.bug, trial.arm), []).append(trial)
    return trials


def times_s(trials: Sequence[SearchTrial]) -> list[float]:
    """The CPU seconds of each trial; infinite if it timed out."""
    return [trial.core_s if trial.found else math.inf for trial in trials]


def format_median(trials: Sequence[SearchTrial]) -> str:
    """The median time in seconds."""
    if not trials:
        return "-"
    median = statistics.median(times_s(trials))
    if median < math.inf:
        return f"{median:.2f}" if median < 1 else f"{median:.1f}"
    return f"over {statistics.median(min(time, CENSORED_S) for time in times_s(trials)):.0f}"


def format_density(trials: Sequence[SearchTrial]) -> str:
    """Failing seeds per 1,000. Each trial ends at its first failure, so 10 trials give an error of about a third."""
    failures, runs = sum(trial.found for trial in trials), sum(trial.runs for trial in trials)
    if not failures:
        return f"0 of {runs:,}" if runs else "-"
    return f"{float(f'{1000 * failures / runs:.2g}'):g}"
