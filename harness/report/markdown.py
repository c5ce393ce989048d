"""A run as Markdown, to be pasted into an issue: what broke, when, on which servers, why, and how to see it again.

Whatever came from a host is text there: it makes no heading, no link, and calls nobody by `@name`.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.catalog import rank
from onethrone.checker.history import read
from onethrone.checker.results import Violation
from onethrone.checker.verdict import Verdict
from onethrone.harness.common.rerun import rerun_command
from onethrone.harness.report.formatting import mapping, visible
from onethrone.harness.report.narrative import story
from onethrone.harness.report.page import began
from onethrone.harness.report.violations import PROMISES
from onethrone.harness.results import archive, version
from onethrone.nemesis.formatting import join_names

PROOFS_MAX = 10
"""Maximum number of ops that are quoted."""
LINE_MAX = 1000
"""Maximum length of each."""


def run_markdown(path: Path, verdict: Verdict) -> str:
    """The Markdown of a run's folder, or of a bare history.  Raises HistoryError."""
    broken = min(verdict.violations, key=lambda found: (rank(found.promise), found.time), default=None)
    run, proofs = _quoted(path, broken.ops if broken else ())
    parts = [
        f"## {text(broken.promise)} broken: {text(broken.message)}" if broken else f"## {text(verdict.summary)}",
        _table([*_about(broken), *_of_the_run(path, verdict, run)]),
    ]
    if broken is not None:
        parts.append(f"**What happened:** {text(story(read(path), verdict, broken.promise))}")
        others = [f"{name} ({_times(verdict, name)})" for name in verdict.broken if name != broken.promise]
        parts += [f"**Also broken:** {text(join_names(others))}."] if others else []
    elif verdict.reasons:
        parts.append("\n".join(f"- {text(reason)}" for reason in verdict.reasons))
    parts.append(again(path))
    if proofs:
        parts.append(f"<details><summary>The events that prove it</summary>\n\n{fenced(proofs, 'json')}\n\n</details>")
    return "\n\n".join(parts) + "\n"


def again(path: Path) -> str:
    """How to run it again, and how to pack it for whoever has no copy."""
    if not path.is_dir():
        return f"**See it again:**\n\n{fenced([f'$ {rerun_command(path)}'], 'console')}"
    folder = path.resolve()
    name = archive.name_of(folder)
    return (
        f"**Run it again** with the attached file, which `onethrone pack` makes of the run's folder:\n\n"
        f"{fenced([f'$ {rerun_command(folder, name)}', f'$ onethrone report {shlex.quote(name)}'], 'console')}"
    )


def _about(broken: Violation | None) -> list[tuple[str, str]]:
    if broken is None:
        return []
    faults = [f"{fault['f']} of {join_names([str(host) for host in fault['hosts']])}" for fault in broken.faults]
    return [
        ("Promise", PROMISES.get(broken.promise, "")),
        ("When", f"{broken.time / 1e9:.3f} s after the run began"),
        ("Servers", join_names(broken.servers)),
        *([("Faults then", "; ".join(faults))] if faults else []),
    ]


def _of_the_run(path: Path, verdict: Verdict, run: dict[str, Any]) -> list[tuple[str, str]]:
    settings = [f"{name} {value}" for name, value in mapping(run.get("settings")).items()]
    bug = f", with the planted bug {run['bug']}" if run.get("bug") else ""
    where = " in the simulator" if run.get("simulated") else ""
    since = "" if run.get("simulated") else began(path)
    return [
        ("System", f"{verdict.run.get('system')}{bug}"),
        *([("Settings", ", ".join(settings))] if settings else []),
        ("Run", f"{len(mapping(run.get('ensemble')))} servers, seed {verdict.run.get('seed')}{where}"),
        *([("Began", since)] if since else []),
        ("Judged by", f"Onethrone {version.full()}"),
    ]


def _quoted(path: Path, indexes: Sequence[int]) -> tuple[dict[str, Any], list[str]]:
    """What the history's first op says of the run, and the lines of these ops."""
    wanted, run, lines = set(indexes[:PROOFS_MAX]), {}, []
    for op in read(path):
        if op.index == 0:
            run = mapping(op.value)
        if op.index in wanted:
            line = msgspec.json.encode(op).decode()
            lines.append(line if len(line) <= LINE_MAX else f"{line[:LINE_MAX]} ...")
        if len(lines) == len(wanted):
            break
    return run, lines


def _times(verdict: Verdict, promise: str) -> str:
    count = next(result.violation_count for result in verdict.results if result.name == promise)
    return "once" if count == 1 else f"{count} times"


# ---- Markdown --------------------------------------------------------------------------------------------------------


def text(words: str) -> str:
    """Words that mean nothing but themselves, wherever they come from."""
    plain = re.sub(r"([\\`*\[\]<>|~#&$]|(?<!\w)_|_(?!\w))", r"\\\1", " ".join(visible(words).split()))
    return re.sub(r"(@|#)(?=\w)", "\\1\u2060", plain)  # a word joiner, or the tracker would make a link of it


def fenced(lines: Iterable[str], language: str) -> str:
    """A block of code, which ends where its lines do."""
    block = "\n".join(map(visible, lines))
    fence = "`" * max(3, *(len(run) + 1 for run in re.findall("`+", block)), 3)
    return f"{fence}{language}\n{block}\n{fence}"


def _table(rows: Iterable[tuple[str, str]]) -> str:
    return "\n".join(["| | |", "|---|---|", *(f"| {name} | {text(said)} |" for name, said in rows)])
