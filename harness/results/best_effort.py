"""Extras whose failure must never hide a verdict: the report and the narrative.

with warn_on_error(f"{folder}: the report cannot be written"):
    write_report(...)                      # whatever this raises is a warning, and the command goes on
"""

from __future__ import annotations

import contextlib
import os
import traceback
from collections.abc import Iterator
from pathlib import Path

from onethrone.harness import HarnessError, UsageError, describe_unexpected
from onethrone.harness.common.embedding import notify


@contextlib.contextmanager
def warn_on_error(failure: str) -> Iterator[None]:
    """Turns any error of the block into a warning on standard error: `failure`, and the reason.  Ctrl-C passes."""
    try:
        yield
    except Exception as error:  # noqa: BLE001 - a defect in an extra must not hide a verdict
        warn(f"{failure}: {_reason(error)}")
        if os.environ.get("ONETHRONE_DEBUG"):
            traceback.print_exc()


def warn(text: str) -> None:
    """Prints a warning on standard error, if that can be written to."""
    notify(f"warning: {text}")


def report_in(folder: Path) -> str | None:
    """The path of the report in a run's folder; None if it could not be written."""
    report = folder / "report.html"
    return str(report) if report.is_file() else None


def _reason(error: Exception) -> str:
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return str(error) if isinstance(error, HarnessError | UsageError) else describe_unexpected(error)
