"""Turns the exceptions of a run into text for its history, its log and the terminal."""

from __future__ import annotations

from collections.abc import Iterable

from onethrone.harness import HarnessError, UsageError, describe_unexpected
from onethrone.harness.results.folder import RunFolder


def describe_error(error: BaseException, folder: RunFolder) -> str:
    """Returns the message to show for an exception. An OSError without a file name is attributed to `folder`."""
    if isinstance(error, OSError):
        return f"cannot access {error.filename or folder.path}: {error.strerror or error}"
    if isinstance(error, KeyboardInterrupt):
        return str(error) or "interrupted"
    if isinstance(error, HarnessError | UsageError):
        return str(error)
    return describe_unexpected(error)


def first_line(message: str) -> str:
    """Returns the first line of an error message, without the command, output and advice that follow it."""
    return message.partition("\n")[0]


def summarize_errors(messages: Iterable[str]) -> str | None:
    """Joins the first lines of error messages into one line. Returns None if there is nothing to show."""
    return "; ".join(map(first_line, messages)) or None
