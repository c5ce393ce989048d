"""`onethrone.import_logs`, the Python counterpart of `onethrone import`."""

from __future__ import annotations

import os
from os import PathLike
from pathlib import Path
from typing import TypedDict

from onethrone.api import Run, as_library
from onethrone.errors import UsageError
from onethrone.harness.plan.keywords import check_keywords
from onethrone.harness.plan.options import StrPath
from onethrone.plugins.incidents.importer import run as importer


class _ImportOptions(TypedDict):
    """The types of the keywords of `import_logs`, for validating them at run time."""

    system: StrPath | None
    zone: str | None
    year: int | None
    since: str | None
    until: str | None
    results: StrPath
    name: str


def import_logs(
    *logs: StrPath,
    system: StrPath | None = None,
    zone: str | None = None,
    year: int | None = None,
    since: str | None = None,
    until: str | None = None,
    results: StrPath = "results",
    name: str = "incident",
) -> Run:
    """Create a run from the logs of an incident, like `onethrone import`.

    Args:
        logs: Log files or folders. Write "NAME=PATH" to name the server that wrote a log.
        system: The name or TOML file of the system that wrote the logs. Default: detected automatically.
        zone: The time zone for timestamps that have none, such as "Asia/Tokyo" or "+09:00". Default: UTC.
        year: The year in which the logs begin, if their timestamps have none. Default: the most recent possible.
        since: Ignore everything before this time, such as "2031-03-04 10:20".
        until: Ignore everything after this time.
        results: The folder in which runs are saved.
        name: The subfolder of `results` for this run.

    Returns:
        The run. It fails if two servers were leader in the same epoch. Otherwise it is inconclusive, because logs
        cannot prove that nothing went wrong.

    Raises:
        UsageError: An argument is invalid, a log cannot be read, or the logs contain nothing about elections.
    """
    keywords = {key: value for key, value in locals().items() if key != "logs"}
    check_keywords(keywords, _ImportOptions)
    if not logs or not all(isinstance(log, str | PathLike) for log in logs):
        raise UsageError("pass one or more paths, each as a separate argument", where="logs")
    named = None if system is None else os.fspath(system)
    options = importer.ImportOptions(named, zone, year, since, until, name, Path(results))
    with as_library():
        folder, verdict = importer.import_logs([os.fspath(log) for log in logs], options)
    return Run(folder.path, verdict)
