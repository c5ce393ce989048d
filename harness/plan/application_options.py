"""Turns the values of --application into the applications of a plan.

A value is a URL, the path of an application file, or a command:

>>> [kind_of(spec) for spec in ("http://api:8080/products", "shop.toml", "node client.js", "./client --config a.toml")]
['url', 'file', 'command', 'command']

The options --upload and --pypi apply to every application that has a command.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Literal

import msgspec

from onethrone.harness import Option
from onethrone.harness.formats import toml
from onethrone.harness.formats.toml import Problem
from onethrone.harness.plan import application_files
from onethrone.harness.plan.application import ApplicationPlan
from onethrone.harness.plan.options import Options

NONE = "none"
"""The value of --application that removes the applications of a plan or a saved run."""

_URL = re.compile(r"(?:[A-Z]+ +)?[A-Za-z][\w+.-]*://\S*")


def kind_of(spec: str) -> Literal["url", "file", "command"]:
    """Returns what a value of --application is."""
    if _URL.fullmatch(spec):
        return "url"
    if spec.endswith(".toml") and (len(spec.split()) == 1 or os.path.isfile(spec)):
        return "file"
    return "command"


def specs_of(options: Options) -> list[str]:
    """Returns the values of --application, without "none"."""
    given = options.get("application") or ()
    values = [given] if isinstance(given, str | os.PathLike) else given
    return [spec for value in values if (spec := os.fspath(value).strip()) != NONE]


def applications_of(options: Options) -> tuple[ApplicationPlan, ...] | None:
    """Returns the applications that the options describe, or None if there are none. Raises UsageError."""
    uploads = [os.path.abspath(os.path.expanduser(path)) for path in options.get("upload") or ()]
    return tuple(_application(spec, uploads, options.get("pypi") or ()) for spec in specs_of(options)) or None


def _application(spec: str, uploads: Sequence[str], pypi: Sequence[str]) -> ApplicationPlan:
    """Returns the application for one value of --application. Raises UsageError."""
    problems: list[Problem] = []
    where: Path | str = str(Option("application"))
    folder = Path.cwd()
    if kind_of(spec) == "url":
        application = ApplicationPlan(read=spec)
    elif kind_of(spec) == "command":
        application = ApplicationPlan(command=spec)
    else:
        where, folder = Path(spec), Path(spec).parent
        application = toml.decode(toml.read(Path(spec), noun="application file"), ApplicationPlan, problems)
    if application.command:
        application = msgspec.structs.replace(
            application, upload=(*application.upload, *uploads), pypi=(*application.pypi, *pypi)
        )
    application = application_files.with_files(application, folder, problems)
    toml.raise_problems(where, problems)
    return application
