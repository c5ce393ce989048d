"""The two files that CI reads: JUnit XML, which is replaced, and a Markdown summary, which is appended to.

GitHub's `$GITHUB_STEP_SUMMARY` collects the text of all commands of a step.  A JUnit file holds one result, and is an
error from `begin` on.  So a command that is killed never leaves the passing file of an earlier one.
"""

from __future__ import annotations

import errno
from pathlib import Path
from typing import NamedTuple

from onethrone.checker.results import Valid
from onethrone.checker.verdict import Verdict
from onethrone.harness import UsageError
from onethrone.harness.report.outputs.junit import run_junit, verdict_junit
from onethrone.harness.report.outputs.markdown import run_summary, verdict_summary

UNFINISHED = "Onethrone did not finish: it was killed or is still running."


class CiFiles(NamedTuple):
    """Where to write; None for a file that nobody asked for.  Each method raises UsageError if it cannot write."""

    junit: Path | None = None
    summary: Path | None = None
    name: str = "run"
    """The name of the JUnit suite, where no run has one."""

    def begin(self) -> None:
        """Find out now, and not after the run, whether the files can be written."""
        self.write(verdict_junit(self.name, "unknown", UNFINISHED, UNFINISHED), "")

    def write_run(self, path: Path, verdict: Verdict, failure: str = "") -> None:
        """Report on a run's folder, or a bare history.  `failure` is what kept the harness from finishing."""
        self.write(
            run_junit(path, verdict, failure) if self.junit else b"",
            run_summary(path, verdict, failure) if self.summary else "",
        )

    def write_verdict(self, valid: Valid, text: str) -> None:
        """Report on many runs.  The first line of `text` is the verdict."""
        word = "passed" if valid is True else "failed" if valid is False else "inconclusive"
        self.write(verdict_junit(self.name, valid, text), verdict_summary(f"{self.name}: {word}", text))

    def write_error(self, error: str) -> None:
        """Report that there is no verdict, and why."""
        self.write(verdict_junit(self.name, "unknown", error, error), verdict_summary("No verdict", error))

    def write(self, junit: bytes, summary: str) -> None:
        """Write finished contents."""
        if self.junit:
            _write(self.junit, "wb", junit)
        if self.summary:
            _write(self.summary, "ab", f"{summary}\n".encode(errors="replace") if summary else b"")


def _write(path: Path, mode: str, content: bytes) -> None:
    try:
        if path.exists() and not path.is_file():  # a pipe may never open
            raise OSError(errno.EINVAL, "not a regular file")
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open(mode) as file:
            file.write(content)
    except OSError as error:
        raise UsageError(
            f"cannot write this file: {error.strerror}", where=str(path), remedy="Choose a different path."
        ) from None
