"""`results.json`: the verdict on a run, and which Onethrone gave it."""

from __future__ import annotations

import json
from pathlib import Path

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.checker.verdict import Verdict
from onethrone.harness.common import files
from onethrone.harness.results import version

PROGRAM = "onethrone"
"""The key of the program's version; every other key is the verdict's (`checker.verdict.Verdict.to_dict`)."""


def text(verdict: Verdict) -> str:
    """The text of the file."""
    about = {"version": version.number()} | ({"commit": version.commit()} if version.commit() else {})
    return json.dumps({**verdict.to_dict(), PROGRAM: about}, indent=2, ensure_ascii=False) + "\n"


def read(file: Path) -> Verdict | None:
    """The verdict in a file; None if there is none, or it is damaged, or of a format before 0.3."""
    try:
        fields = json.loads(files.read(file))
        results = [result | {"name": name} for name, result in fields["results"].items()]
        return msgspec.convert(fields | {"results": results}, Verdict)
    except (OSError, *JSON_ERRORS, KeyError, TypeError, AttributeError):
        return None


def write(verdict: Verdict, file: Path) -> None:
    """Write the whole file or none of it.  Raises OSError."""
    files.write_atomically(file, text(verdict).encode())
