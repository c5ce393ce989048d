"""Reads what each export format needs from a run's folder: its history, its journals and its verdict."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import msgspec

from onethrone.checker.history import JSON_ERRORS, History, HistoryError, Op, describe_json_error, locate, read
from onethrone.checker.results import Violation
from onethrone.harness import UsageError
from onethrone.harness.common import files
from onethrone.harness.export.edn import edn
from onethrone.harness.export.perfetto import perfetto
from onethrone.harness.export.shiviz import shiviz
from onethrone.harness.replay.messages import Message, exchange
from onethrone.harness.results.recorder import LEVELS_MAX, nests_too_deep

EXPORT_FORMATS = ("edn", "perfetto", "shiviz")

Warn = Callable[[Iterable[str]], None]


class _SavedResult(msgspec.Struct):
    violations: list[Violation] = []


class _SavedVerdict(msgspec.Struct):
    """The part of results.json that a trace shows."""

    results: dict[str, _SavedResult] = {}


def export(
    run: Path,
    form: str,
    warn: Warn,
    since_s: float | None = None,
    until_s: float | None = None,
    on_progress: Callable[[float], None] | None = None,
) -> Iterator[str]:
    """The lines of a run in another tool's format.

    Args:
        run: A run's folder or, for edn and perfetto, a history file.
        form: One of `EXPORT_FORMATS`.
        warn: Receives notes on what the export lacks.
        since_s: For shiviz, the second of the run to start at.
        until_s: For shiviz, the second of the run to stop at.
        on_progress: Receives the share of the history that was read so far, from 0 to 1.

    Raises:
        HistoryError: The history cannot be read.  The iterator may raise it, too.
        UsageError: The format needs journals, and the run has none that can be replayed.
    """
    history = locate(run)
    source = read(history)
    source.on_progress = on_progress
    ops = _checked_ops(source)
    if form == "edn":
        return edn(ops)
    if form == "perfetto":
        return perfetto(ops, _messages_if_any(history.parent, warn), _violations(history.parent, warn))
    messages = exchange(history.parent)
    warn(messages.notes)
    return shiviz(messages, ops, round((since_s or 0) * 1e9), 1 << 62 if until_s is None else round(until_s * 1e9))


def _checked_ops(history: History) -> Iterator[Op]:
    """The ops of a history.  Raises HistoryError if there is none, or if one nests too deeply to be written."""
    op = None
    for line, op in enumerate(history, 1):
        if nests_too_deep(op.value) or nests_too_deep(op.more):
            raise HistoryError(history.path, line, f"it nests more than {LEVELS_MAX} levels")
        yield op
    if op is None:
        raise HistoryError(history.path, None, "there is no op in it")


def _messages_if_any(folder: Path, warn: Warn) -> Iterable[Message]:
    try:
        messages = exchange(folder)
    except UsageError as error:
        warn([f"without messages: {error.message}"])
        return ()
    warn(messages.notes)
    return messages


def _violations(folder: Path, warn: Warn) -> list[Violation]:
    """The violations in the verdict beside the history; none if there is no verdict."""
    path = folder / "results.json"
    try:
        verdict = msgspec.json.decode(files.read(path), type=_SavedVerdict)
    except FileNotFoundError:
        return []
    except OSError as error:
        warn([f"without violations: {path}: {error.strerror}"])
        return []
    except JSON_ERRORS as error:
        warn([f"without violations: {path}: {describe_json_error(error)}"])
        return []
    return [violation for result in verdict.results.values() for violation in result.violations]
