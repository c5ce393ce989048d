"""`results.json`: the verdict on a run, and which Onethrone gave it."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.checker.results import Result
from onethrone.checker.verdict import Verdict, check
from onethrone.harness.common import files
from onethrone.harness.results import run_op, version

PROGRAM = "onethrone"
"""The key of the program's version; every other key is the verdict's (`checker.verdict.Verdict.to_dict`)."""


def text(verdict: Verdict, **more: object) -> str:
    """The text of the file, or of a command's output that has `more` keys."""
    about = {"version": version.number()} | ({"commit": version.commit()} if version.commit() else {})
    return json.dumps({**verdict.to_dict(), **more, PROGRAM: about}, indent=2, ensure_ascii=False) + "\n"


def read(file: Path) -> Verdict | None:
    """The verdict in a file; None if there is none, or it is damaged, or of a format before 0.3."""
    try:
        fields = json.loads(files.read_saved(file, "results.json"))
        results = [result | {"name": name} for name, result in fields["results"].items()]
        return msgspec.convert(fields | {"results": results}, Verdict)
    except (OSError, *JSON_ERRORS, KeyError, TypeError, AttributeError):
        return None


def recheck(path: Path, on_progress: Callable[[float], None] | None = None) -> Verdict:
    """Check a history again, but run no code of the user's: those promises keep their results from `results.json`.

    Raises HistoryError.
    """
    return check(path, on_progress, saved_guarantees(path))


def saved_guarantees(path: Path) -> dict[str, Result]:
    """By name, the results that custom promises got when this run, or history, was judged."""
    names = run_op.custom_guarantees(path)
    saved = read((path if path.is_dir() else path.parent) / "results.json") if names else None
    return {result.name: result for result in saved.results if result.name in names} if saved else {}


def write(verdict: Verdict, file: Path) -> None:
    """Write the whole file or none of it.  Raises OSError."""
    files.write_atomically(file, text(verdict).encode())
