"""Presents a comparison of two campaigns as terminal text, and as an HTML page in its own folder.

<later campaign>/compared/<earlier campaign>/report.html, compare.json
"""

from __future__ import annotations

import os
from pathlib import Path

import msgspec

from onethrone.harness import UsageError
from onethrone.harness.campaign.analysis.failure_details import kept
from onethrone.harness.campaign.analysis.totals import quantity
from onethrone.harness.campaign.outputs.compare import (
    CampaignComparison,
    ElectionTimeChange,
    FailureChange,
    SystemChange,
)
from onethrone.harness.campaign.outputs.figures import MEDIAN_MIN, describe_after
from onethrone.harness.campaign.outputs.report import page_of
from onethrone.harness.campaign.outputs.terminal import SHOWN_MAX
from onethrone.harness.report.formatting import duration
from onethrone.harness.results.folder import resolve
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.terminal.printing import Row, colored, with_rows

FILE = "compare.json"
_CHANGES = {
    "new": "New",
    "gone": "Gone",
    "still seen": "Still seen, but without failing a run",
    "not tested enough": "Not seen, but not tested enough",
    "not run": "Not retested",
    "in both": "Still failing",
}
_TOO_FEW = "too few elections to compare"
_PAGE = page_of("compare.html")


def default_folder(before: Path, after: Path) -> Path:
    """Returns the default folder for the comparison's page, inside the later campaign's folder.

    Raises UsageError if the path contains a symbolic link, because a campaign's folder may be untrusted.
    """
    before = before.resolve()
    folder = after.resolve() / "compared" / f"{before.parent.name}-{before.name}"
    if folder.resolve() != folder:
        message = "refusing to write the comparison here, because the path contains a symbolic link"
        raise UsageError(message, where=str(folder), remedy="Choose another folder with --out.")
    return folder


def write(comparison: CampaignComparison, folder: Path) -> Path:
    """Write the page and `FILE` into a folder, and return the page's path.  Raises OSError."""
    folder.mkdir(parents=True, exist_ok=True)
    before, after = Path(comparison.before).resolve(), Path(comparison.after).resolve()

    def page(campaign: Path, run: str = ".") -> str:
        path = campaign / run / "report.html"
        return os.path.relpath(path, folder.resolve()) if kept(campaign, run) and path.is_file() else ""

    view = {
        "comparison": comparison,
        "word": comparison.outcome,
        "campaigns": [(f"{campaign.parent.name}/{campaign.name}", page(campaign)) for campaign in (before, after)],
        "page_of_run": lambda failure: page(after if _is_later(failure) else before, failure.folder),
        "changes": _CHANGES,
        "rates": _rates,
        "measured": _measured,
        "too_few": _TOO_FEW,
        "describe_after": describe_after,
    }
    files.write_atomically(folder / FILE, msgspec.json.format(msgspec.json.encode(comparison), indent=1) + b"\n")
    files.write_atomically(folder / "report.html", _PAGE.render(view).encode("utf-8", errors="replace"))
    return folder / "report.html"


def result(comparison: CampaignComparison, page: str = "", *, verbose: bool = False) -> str:
    """Formats the comparison for the terminal: its verdict, the systems that changed, and what it could have missed."""
    changed = [
        system for system in comparison.systems if system.failures or system.warnings or system.result == "worse"
    ]
    has_several = len(comparison.systems) > 1
    changes = [f"{system.name}: {system.outcome}" if has_several else system.outcome for system in changed[:SHOWN_MAX]]
    limits = [reason for reason in comparison.inconclusive if reason not in comparison.summary][:1]
    rows: list[Row] = [
        ("Changes", _details(comparison) if verbose else changes),
        ("Caveats", [*comparison.inconclusive, *comparison.notes] if verbose else limits),
    ]
    scope = ", all systems combined" if has_several else ""
    for label, folder, side in zip(
        ("Before", "After"), (comparison.before, comparison.after), comparison.coverage, strict=True
    ):
        rows.append((label, f"{resolve(Path(folder))} ({_rate(side.failed, side.runs)} failed{scope})"))
    color = "unknown" if comparison.outcome == "warnings" else comparison.valid
    return with_rows(colored(f"{comparison.summary}.", color), [*rows, ("Report", page)])


def _details(comparison: CampaignComparison) -> list[str]:
    """Returns the lines for `-v`: each system's failure rates, failures and election times in both campaigns."""
    lines = []
    for system in comparison.systems:
        before, after = (_rate(side.failed, side.runs) for side in system.coverage)
        lines += [f"{system.name}: {system.outcome}", f"  failed: {before} -> {after}"]
        lines += map(_failure, system.failures)
        lines += map(_times, _measured(system))
    return lines


def _is_later(failure: FailureChange) -> bool:
    """Returns True if the failure's counts and folder come from the later campaign."""
    return failure.change in ("new", "in both")


def _rate(failed: int, runs: int) -> str:
    """Formats a failure rate, such as "2 of 30 runs", or "no runs"."""
    return f"{failed:,} of {quantity(runs, 'run')}" if runs else "no runs"


def _rates(failure: FailureChange) -> tuple[str, str]:
    """Returns the failure's formatted rates in the earlier campaign and in the later one."""
    this, other = _rate(failure.failed, failure.runs), _rate(failure.failed_in_other, failure.runs_of_other)
    return (other, this) if _is_later(failure) else (this, other)


def _measured(system: SystemChange) -> list[ElectionTimeChange]:
    """Returns the system's election times that got worse, or have enough samples for a median in both campaigns."""
    return [t for t in system.times if t.result == "worse" or min(t.count_before, t.count_after) >= MEDIAN_MIN]


def _failure(failure: FailureChange) -> str:
    """Formats one line about a failure: how it changed, its impact, its two rates, and its p-value."""
    p_value = f"; p = {failure.p_value:.2g}" if failure.change != "in both" and failure.runs_of_other else ""
    return f"  {_CHANGES[failure.change]}: {' '.join(failure.impact[:2])} ({' -> '.join(_rates(failure))}{p_value})"


def _times(time: ElectionTimeChange) -> str:
    """Formats one line that compares the two campaigns' median election times after one fault type."""
    before, after = (duration(round(ms * 1e6)) for ms in (time.before_ms, time.after_ms))
    medians = f"{before} (n = {time.count_before}) -> {after} (n = {time.count_after})"
    result = _TOO_FEW if time.result == "too few rounds" else f"{time.result} (p = {time.p_value:.2g})"
    return f"  median election time after {describe_after(time.after)}: {medians}, {result}"
