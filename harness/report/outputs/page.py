"""Renders the view of a run into one self-contained HTML file."""

from __future__ import annotations

import os
from collections.abc import Mapping
from datetime import datetime
from functools import cache
from importlib import resources
from itertools import islice
from pathlib import Path
from typing import Any
from urllib.parse import quote

from jinja2 import pass_context
from jinja2.runtime import Context

from onethrone.checker.election_kinds import AMONG_SERVERS
from onethrone.checker.history import read
from onethrone.checker.verdict import Verdict
from onethrone.harness.common import files
from onethrone.harness.common.progress import working
from onethrone.harness.common.rerun import rerun_command as usual_command
from onethrone.harness.common.timeline import STARTING_OPS, Timeline
from onethrone.harness.report.build import build
from onethrone.harness.report.columns import pack
from onethrone.harness.report.formatting import duration, format_value, thousands, timestamp, visible
from onethrone.harness.report.next_steps import where_to_run
from onethrone.harness.report.outputs.bundle import bundle
from onethrone.harness.report.outputs.standalone_page import StandalonePage
from onethrone.harness.results import version
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.results.folder import STAMP, resolve

ENTRY = "main.js"
"""The module of static/ that imports the others."""

OPS_PER_S = 15_000
"""Ops that a report is built from in a second, roughly."""


def write_report(
    history_path: str | Path,
    verdict: Verdict,
    out_path: str | Path,
    rerun_command: str,
    title: str | None = None,
    group: str | None = None,
    *,
    link_logs: bool = True,
) -> Path:
    """Writes the report of one run atomically, and returns its path.

    Args:
        history_path: A history file, or a run's folder.
        verdict: The verdict on that history.
        out_path: The file to write.
        rerun_command: The shell command that runs it again; the page shows it as it is.
        title: For the browser's tab and the top of the page.  Default: the run's name.
        group: The group for the timeline, in a run with many.  Default: the group of the first violation.
        link_logs: False if the log files are about to be removed.  The page has their lines either way.

    Raises:
        HistoryError: The history cannot be read.
        OSError: The report cannot be written.
    """
    with working("writing the report", usually_s=verdict.run.get("ops", 0) / OPS_PER_S):
        view = build(Path(history_path), verdict, group)
        view["run"]["system"] = system_and_version(Path(history_path))
        out = Path(out_path)
        # A simulated run is a function of its seed, and so is its report.
        started = "" if view["run"]["simulated"] else start_time(Path(history_path))
        view["folder_url"] = _folder_url(Path(history_path), out) if link_logs else None
        view["campaign_url"] = "" if view["run"]["simulated"] else _campaign_url(Path(history_path), out)
        files.write_atomically(out, render(view, rerun_command, title, started).encode(errors="replace"))
    return out


def _folder_url(history: Path, report: Path) -> str:
    """What a link in the report begins with to reach a file of the run."""
    folder = history if history.is_dir() else history.parent
    return quote(os.path.relpath(folder.resolve(), report.parent.resolve()), errors="surrogateescape") + "/"


def _campaign_url(history: Path, report: Path) -> str:
    """The link to the page of the campaign that made the run; empty if none did, or the report is written elsewhere."""
    campaign = next((folder for folder in history.resolve().parents if (folder / "campaign.jsonl").is_file()), None)
    if campaign is None or not report.resolve().is_relative_to(campaign):
        return ""
    return f"{_folder_url(campaign, report)}report.html"


def report_run(folder: Path, verdict: Verdict, command: str = "", *, link_logs: bool = True) -> None:
    """Writes the report into a run's folder, or warns that it cannot.  `command` replaces the usual rerun command."""
    with warn_on_error(f"{folder}: cannot write the report"):
        again = command or usual_command(resolve(folder))
        write_report(folder, verdict, folder / "report.html", again, link_logs=link_logs)


def start_time(history: Path) -> str:
    """When a run started, by the name of its folder (`results/<name>/<UTC time>/`); empty if it has another name."""
    folder = (history if history.is_dir() else history.parent).resolve()
    try:
        return datetime.strptime(folder.name.partition("-")[0], STAMP).strftime("%Y-%m-%d %H:%M:%S UTC")
    except ValueError:
        return ""


def system_and_version(history: Path) -> str:
    """Such as "etcd 3.4.23".  The version is in the run's settings, or its servers log it.  Raises HistoryError."""
    timeline = Timeline.of(islice(read(history), STARTING_OPS))
    return f"{format_value(timeline.run.system) if timeline.run else ''} {timeline.version}".strip()


def render(view: Mapping[str, Any], rerun_command: str, title: str | None = None, started: str = "") -> str:
    """The page of a view (`build.build`), as text."""
    context = {
        "parts": pack(view["data"]),
        "title": title or view["run"]["name"],
        "next_steps": [
            step._replace(command=rerun_command) if rerun_command and step.command == view["rerun"] else step
            for step in view["next_steps"]
        ],
        "where_to_run": visible(where_to_run(Path(view["folder"]))),
        "started": started,
        "program": version.full(),
    }
    defaults = {"folder_url": "", "campaign_url": "", "election": AMONG_SERVERS, "lease": None, "incident": None}
    return _PAGE.render({**defaults, **view, **context}, _script())


@pass_context
def _timestamp(context: Context, ns: int | None) -> str:
    """A time of the run, or the wall time of imported logs."""
    incident = context.get("incident")
    return incident.clock.time(ns) if incident and ns is not None else timestamp(ns)


@cache
def _script() -> str:
    return bundle(scripts(), ENTRY)


def scripts() -> dict[str, str]:
    """The JavaScript modules of the report by their names."""
    folder = resources.files("onethrone.harness.report").joinpath("static")
    return {file.name: file.read_text(encoding="utf-8") for file in folder.iterdir() if file.name.endswith(".js")}


_PAGE = StandalonePage(
    "onethrone.harness.report",
    "page.html",
    "static/board.css",
    "static/page.css",
    "static/logs.css",
    "static/elections.css",
    timestamp=_timestamp,
    duration=duration,
    thousands=thousands,
    visible=visible,
)
