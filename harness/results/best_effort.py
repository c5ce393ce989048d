"""Error handling for optional output, such as the report, whose failure must never hide a verdict.

Example:

    with warn_on_error(f"{folder}: the report cannot be written"):
        write_report(...)  # an exception here becomes a warning, and the command continues
"""

from __future__ import annotations

import contextlib
import os
import traceback
from collections.abc import Iterator
from pathlib import Path

from onethrone.harness import HarnessError, UsageError, describe_unexpected
from onethrone.harness.util.process.embedding import notify


@contextlib.contextmanager
def warn_on_error(failure: str) -> Iterator[None]:
    """Catches any exception in the block, except Ctrl-C, and prints `failure` and the reason as a warning."""
    try:
        yield
    except Exception as error:  # noqa: BLE001 - a defect in an extra must not hide a verdict
        warn(f"{failure}: {_reason(error)}")
        if os.environ.get("ONETHRONE_DEBUG"):
            traceback.print_exc()


def warn(text: str) -> None:
    """Prints a warning to standard error, unless that stream cannot be written to."""
    notify(f"warning: {text}")


def report_in(folder: Path) -> str | None:
    """Returns the path of the HTML report in a run's folder, or None if there is no report."""
    report = folder / "report.html"
    return str(report) if report.is_file() else None


def _reason(error: Exception) -> str:
    """Returns a short description of an error for use in a warning."""
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return str(error) if isinstance(error, HarnessError | UsageError) else describe_unexpected(error)
