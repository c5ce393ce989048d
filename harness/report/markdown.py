"""A run as Markdown, to be pasted into an issue: what broke, when, on which servers, why, and how to see it again.

Text from hosts is escaped: it makes no heading and no link, and mentions nobody by `@name`.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.history import read
from onethrone.checker.results import Violation
from onethrone.checker.verdict import Verdict
from onethrone.harness.common.rerun import rerun_command
from onethrone.harness.report.formatting import as_dict, visible
from onethrone.harness.report.page import start_time
from onethrone.harness.report.story import story_of
from onethrone.harness.report.violations import PROMISES
from onethrone.harness.results import packed_run, version
from onethrone.nemesis.formatting import join_names

PROOFS_MAX = 10
"""Maximum number of ops that are quoted."""
LINE_MAX = 1000
"""Maximum length of a quoted op."""


def run_markdown(path: Path, verdict: Verdict) -> str:
    """The Markdown of a run's folder, or of a bare history.  Raises HistoryError."""
    violation = next(iter(verdict.worst_first), None)
    run, proofs = _quoted(path, violation.ops if violation else ())
    parts = [
        f"## {text(violation.promise)} broken: {text(violation.message)}"
        if violation
        else f"## {text(verdict.summary)}",
        _table([*_violation_facts(violation), *_run_facts(path, verdict, run)]),
    ]
    if violation is not None:
        parts.append(f"**What happened:** {text(str(story_of(read(path), verdict)))}")
        others = [f"{name} ({_how_often(verdict, name)})" for name in verdict.broken if name != violation.promise]
        parts += [f"**Also broken:** {text(join_names(others))}."] if others else []
    elif verdict.reasons:
        parts.append("\n".join(f"- {text(reason)}" for reason in verdict.reasons))
    parts.append(again(path))
    if proofs:
        parts.append(f"<details><summary>The events that prove it</summary>\n\n{fenced(proofs, 'json')}\n\n</details>")
    return "\n\n".join(parts) + "\n"


def again(path: Path) -> str:
    """How to run it again, and how to pack it for somebody who has no copy."""
    if not path.is_dir():
        return f"**See it again:**\n\n{fenced([f'$ {rerun_command(path)}'], 'console')}"
    folder = path.resolve()
    name = packed_run.name_of(folder)
    return (
        f"**Run it again** with the attached file, which `onethrone pack` makes of the run's folder:\n\n"
        f"{fenced([f'$ {rerun_command(folder, name)}', f'$ onethrone report {shlex.quote(name)}'], 'console')}"
    )


def _violation_facts(violation: Violation | None) -> list[tuple[str, str]]:
    if violation is None:
        return []
    faults = [f"{fault['f']} of {join_names([str(host) for host in fault['hosts']])}" for fault in violation.faults]
    return [
        ("Promise", PROMISES.get(violation.promise, "")),
        ("When", f"{violation.time / 1e9:.3f} s after the run began"),
        ("Servers", join_names(violation.servers)),
        *([("Faults in force", "; ".join(faults))] if faults else []),
    ]


def _run_facts(path: Path, verdict: Verdict, run: dict[str, Any]) -> list[tuple[str, str]]:
    settings = [f"{name} {value}" for name, value in as_dict(run.get("settings")).items()]
    bug = f", with the planted bug {run['bug']}" if run.get("bug") else ""
    where = " in the simulator" if run.get("simulated") else ""
    started = "" if run.get("simulated") else start_time(path)
    return [
        ("System", f"{verdict.run.get('system')}{bug}"),
        *([("Settings", ", ".join(settings))] if settings else []),
        ("Run", f"{len(as_dict(run.get('ensemble')))} servers, seed {verdict.run.get('seed')}{where}"),
        *([("Started", started)] if started else []),
        ("Judged by", f"Onethrone {version.full()}"),
    ]


def _quoted(path: Path, indexes: Sequence[int]) -> tuple[dict[str, Any], list[str]]:
    """The value of the history's first op, and the lines of these ops."""
    quoted, run, lines = set(indexes[:PROOFS_MAX]), {}, []
    for op in read(path):
        if op.index == 0:
            run = as_dict(op.value)
        if op.index in quoted:
            line = msgspec.json.encode(op).decode()
            lines.append(line if len(line) <= LINE_MAX else f"{line[:LINE_MAX]} ...")
        if len(lines) == len(quoted):
            break
    return run, lines


def _how_often(verdict: Verdict, promise: str) -> str:
    count = next(result.violation_count for result in verdict.results if result.name == promise)
    return "once" if count == 1 else f"{count} times"


# ---- Markdown --------------------------------------------------------------------------------------------------------


def text(raw: str) -> str:
    """Text in which nothing is markup."""
    plain = re.sub(r"([\\`*\[\]<>|~#&$]|(?<!\w)_|_(?!\w))", r"\\\1", " ".join(visible(raw).split()))
    return re.sub(r"(@|#)(?=\w)", "\\1\u2060", plain)  # a word joiner, or the tracker would make a link of it


def fenced(lines: Iterable[str], language: str) -> str:
    """A block of code that none of its lines can close."""
    block = "\n".join(map(visible, lines))
    fence = "`" * max(3, *(len(run) + 1 for run in re.findall("`+", block)), 3)
    return f"{fence}{language}\n{block}\n{fence}"


def _table(rows: Iterable[tuple[str, str]]) -> str:
    return "\n".join(["| | |", "|---|---|", *(f"| {name} | {text(value)} |" for name, value in rows)])
