"""The page itself: the view rendered into one file that needs nothing beside it."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from functools import cache
from importlib import resources
from itertools import islice
from pathlib import Path
from typing import Any

from onethrone.checker.history import read
from onethrone.checker.verdict import Verdict
from onethrone.harness.common import files
from onethrone.harness.common.rerun import rerun_command as usual_command
from onethrone.harness.report.build import build
from onethrone.harness.report.bundle import bundle
from onethrone.harness.report.columns import parted
from onethrone.harness.report.document import Document
from onethrone.harness.report.formatting import duration, mapping, thousands, timestamp, words
from onethrone.harness.results import version
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.results.folder import STAMP

ENTRY = "begin.js"
"""The module of static/ that imports the others."""

STARTING_OPS = 1000
"""Maximum number of ops in which to look for the versions that servers log when they start."""


def write_report(
    history_path: str | Path,
    verdict: Verdict | Mapping[str, Any],
    out_path: str | Path,
    rerun_command: str,
    title: str | None = None,
    group: str | None = None,
) -> Path:
    """Writes the report of one run to `out_path`, whole or not at all, and returns that path.

    `history_path` is a history file or a run's folder.  `verdict` is what `checker.verdict.check` returns, or the
    object that results.json holds.  `rerun_command` is the shell command that runs it again, shown as it is.  `title`
    stands in the browser's title and above the verdict; it is the run's name if None.  `group` is the group that the
    timeline shows, in a run that has many.

    Raises checker.history.HistoryError when the history cannot be read, and OSError when the report cannot be written.
    """
    view = build(Path(history_path), verdict if isinstance(verdict, Mapping) else verdict.to_dict(), group)
    view["run"]["system"] = system_and_version(Path(history_path))
    out = Path(out_path)
    since = "" if view["run"]["simulated"] else began(Path(history_path))  # a simulated run is a function of its seed
    half = files.temporary_path(out)
    try:
        half.write_text(render(view, rerun_command, title, since), encoding="utf-8", errors="replace")
        half.replace(out)
    finally:
        half.unlink(missing_ok=True)
    return out


def report_run(folder: Path, verdict: Verdict, command: str = "") -> None:
    """Writes the report into a run's folder, or warns that it cannot.  `command` replaces the usual rerun command."""
    with warn_on_error(f"{folder}: the report cannot be written"):
        write_report(folder, verdict, folder / "report.html", command or usual_command(folder))


def began(history: Path) -> str:
    """When a run began, by the name of its folder (`results/<name>/<UTC time>/`); "" where that does not say."""
    folder = (history if history.is_dir() else history.parent).resolve()
    try:
        return datetime.strptime(folder.name.partition("-")[0], STAMP).strftime("%Y-%m-%d %H:%M:%S UTC")
    except ValueError:
        return ""


def system_and_version(history: Path) -> str:
    """Such as "etcd 3.4.23".  The version is in the run's settings, or its servers log it.  Raises HistoryError."""
    system, stated, logged = "", "", set()
    for op in islice(read(history), STARTING_OPS):
        value = mapping(op.value)
        if op.f == "run":
            system, stated = words(value.get("system")), words(mapping(value.get("settings")).get("version"))
        elif op.f == "started" and value.get("version"):
            logged.add(words(value["version"])[:40])
    return f"{system} {stated or '/'.join(sorted(logged))}".strip()


def render(view: Mapping[str, Any], rerun_command: str, title: str | None = None, began: str = "") -> str:
    """The page of a view (`build.build`), as text."""
    about = {
        "parts": parted(view["data"]),
        "title": title or view["run"]["name"],
        "rerun": rerun_command,
        "began": began,
        "program": version.full(),
    }
    return _PAGE.render({**view, **about}, _script())


@cache
def _script() -> str:
    return bundle(scripts(), ENTRY)


def scripts() -> dict[str, str]:
    """The JavaScript modules of the report by their names."""
    folder = resources.files("onethrone.harness.report").joinpath("static")
    return {file.name: file.read_text(encoding="utf-8") for file in folder.iterdir() if file.name.endswith(".js")}


_PAGE = Document(
    "onethrone.harness.report",
    "page.html",
    "static/board.css",
    timestamp=timestamp,
    duration=duration,
    thousands=thousands,
)
