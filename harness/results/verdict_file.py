"""`results.json`: the verdict on a run, and the version of Onethrone that produced it."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.catalog import CORE_RANKS, level_of, saved_violation_fails
from onethrone.checker.checks import CHECKS
from onethrone.checker.history import JSON_ERRORS
from onethrone.checker.model.levels import WarningPolicy
from onethrone.checker.model.results import Result
from onethrone.checker.verdict import Verdict, check
from onethrone.extension import NO_PARTS, Parts, unless_broken
from onethrone.harness.results import run_op, version
from onethrone.harness.util.filesystem import files

PROGRAM = "onethrone"
"""The key for Onethrone's version. All other keys come from `checker.verdict.Verdict.to_dict`."""
_DERIVED_KEYS = (PROGRAM, "outcome", "warnings", "settings", "longest", "impact", "reasons")
"""The keys that belong neither to a field of the verdict nor to a plug-in."""


def text(verdict: Verdict, **more: object) -> str:
    """Returns the JSON text of `results.json` for a verdict. `more` adds keys for a command's JSON output."""
    about = {"version": version.number()} | ({"commit": version.commit()} if version.commit() else {})
    return json.dumps({**verdict.to_dict(), **more, PROGRAM: about}, indent=2, ensure_ascii=False) + "\n"


def read(file: Path) -> Verdict | None:
    """Returns the verdict saved in a file, or None if the file is missing, corrupted, or in a format before 0.3."""
    try:
        fields = json.loads(files.read_saved(file, "results.json"))
        results = [result | {"name": name} for name, result in fields["results"].items()]
        verdict = msgspec.convert(fields | {"results": results}, Verdict)
        verdict.plugins, verdict.parts = _plugins_in(fields)
    except (OSError, *JSON_ERRORS, KeyError, TypeError, AttributeError):
        return None
    for result in verdict.results:
        _demote_unenforced(result)
    return verdict


def _plugins_in(fields: dict[str, Any]) -> tuple[tuple[str, ...], Parts]:
    """Returns the installed plug-ins that have a result or a part in a saved verdict, and their parts."""
    keys = fields.keys() - {*Verdict.__struct_encode_fields__, *_DERIVED_KEYS}
    names = fields["results"].keys() - CORE_RANKS.keys()
    if not (keys or names):  # spares a plain verdict the import of every plug-in's checks
        return (), NO_PARTS
    plugins, parts = [], []
    for plugin, load in CHECKS.installed():
        if (checks := unless_broken(load)) is None:
            continue
        if checks.part_type and keys.intersection(checks.part_type.__struct_encode_fields__):
            parts.append(msgspec.convert(fields, checks.part_type))
            plugins.append(plugin)
        elif any(guarantee.name in names for guarantee in checks.guarantees):
            plugins.append(plugin)
    return tuple(plugins), Parts(*parts)


def _demote_unenforced(result: Result) -> None:
    """Turns a saved result's violations into warnings or statistics, in place, if none of them should fail the run.

    The result then passes. Releases before 0.6 saved the findings of unenforced guarantees as violations.
    """
    if not result.violations or any(
        saved_violation_fails(finding.code, is_enforced=result.checked, is_promoted=finding.is_promoted)
        for finding in result.violations
    ):
        return
    for finding in result.violations:
        finding.level = level_of(finding.code, is_ruled_out=False)
        (result.warnings if finding.level == "warning" else result.noted).append(finding)
    result.valid, result.violations, result.more_violations = True, [], 0


def recheck(
    path: Path, on_progress: Callable[[float], None] | None = None, policy: WarningPolicy | None = None
) -> Verdict:
    """Checks a history again without running any user code, and returns the verdict. Raises HistoryError.

    Custom guarantees keep the results that are saved in `results.json`. `policy` replaces the run's own.
    """
    return check(path, on_progress, saved_guarantees(path), policy)


def saved_guarantees(path: Path) -> dict[str, Result]:
    """Returns the results that `results.json` holds for the custom guarantees of a run or history, by name."""
    names = run_op.custom_guarantees(path)
    saved = read((path if path.is_dir() else path.parent) / "results.json") if names else None
    return {result.name: result for result in saved.results if result.name in names} if saved else {}


def write(verdict: Verdict, file: Path) -> None:
    """Atomically writes the verdict to `file` as JSON. Raises OSError."""
    files.write_atomically(file, text(verdict).encode())
