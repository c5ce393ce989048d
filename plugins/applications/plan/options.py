"""Turns the values of --application into the applications of a plan.

A value is a URL, the path of an application file, or a command. The Python API also takes a dict with a file's keys.

>>> [table_of(text) for text in ("http://api:8080/products", "shop.toml", "./client --config a.toml")]
[{'read': 'http://api:8080/products'}, {'file': 'shop.toml'}, {'command': './client --config a.toml'}]

The options --upload and --pypi apply to every application that has a command.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from onethrone.checker.text.plural import join_with_and
from onethrone.harness import Message, Option, Text, UsageError
from onethrone.harness.plan.option_steps import OptionSteps, PlanRequest
from onethrone.harness.plan.options import OptionValues, StrPath
from onethrone.harness.plan.schema import Plan
from onethrone.harness.util.filesystem import saved_copies
from onethrone.harness.util.formats import toml
from onethrone.harness.util.formats.toml import Document, Problem
from onethrone.plugins.applications.plan import checks as application_checks
from onethrone.plugins.applications.plan import files as application_files
from onethrone.plugins.applications.plan.files import Applications
from onethrone.plugins.applications.plan.schema import ApplicationPlan, applications_of

ApplicationSpec = StrPath | Mapping[str, Any]

NONE = "none"
"""The value of --application that removes the applications of a plan or a saved run."""
OPTION = Option("application")

_DATA_SUFFIXES = (".txt", ".json", ".yaml", ".yml")
_URL = re.compile(r"(?:[A-Z]+ +)?(?:[A-Za-z][\w+.-]*://\S*|[\w.-]+:\d+(?:/\S*)?)")
"""Also matches `api:8080/products`, so that the error asks for `http://`, instead of calling it an unknown command."""


class ApplicationSteps(OptionSteps):
    """Checks --application, and completes the applications of a plan."""

    def takes_uploads(self, options: OptionValues) -> bool:
        return has_command(options)

    def completed(self, plan: Plan, options: OptionValues) -> Plan:
        if options.get("application"):
            check_given(plan)
        return application_checks.completed(plan)

    def finished(self, plan: Plan, request: PlanRequest) -> tuple[Plan, list[Text]]:
        return plan, list(notices(applications_of(plan)))


def table_of(spec: ApplicationSpec) -> Document:
    """Returns the `[[applications]]` table that one value of --application stands for.

    A URL becomes `read`, the path of a TOML file becomes `file`, and other text `command`. A mapping is the table.
    Raises UsageError for a file that is neither.
    """
    if isinstance(spec, Mapping):
        return {key: _as_in_toml(value) for key, value in spec.items()}
    text = os.fspath(spec).strip()
    if _URL.fullmatch(text):
        return {"read": text}
    if text.lower().endswith(".toml") and (len(text.split()) == 1 or os.path.isfile(text)):
        return {"file": text}
    if _is_data_file(Path(os.path.expanduser(text))):
        raise UsageError(
            f"{text} is not a program, and an application file must be TOML, with a name that ends in .toml",
            where=Option("application"),
            remedy="Rename the file. Windows may hide the end of its name.",
        )
    return {"command": text}


def _is_data_file(path: Path) -> bool:
    """Returns True if the path is a file whose name or content shows that it cannot be executed."""
    if not os.path.isfile(path) or saved_copies.text_of(path).startswith("#!"):
        return False
    with contextlib.suppress(UsageError):
        return bool(toml.parse(path))  # a shell script that is valid TOML would only set variables
    return path.suffix.lower() in _DATA_SUFFIXES or ".toml." in path.name.lower()


def _as_in_toml(value: Any) -> Any:
    """Returns the value with path objects turned into strings and tuples into lists, also inside lists."""
    if isinstance(value, list | tuple):
        return [_as_in_toml(item) for item in value]
    return os.fspath(value) if isinstance(value, os.PathLike) else value


def specs_of(options: Mapping[str, Any]) -> list[ApplicationSpec]:
    """Returns the values of --application, without "none"."""
    given = options.get("application") or ()
    specs = given if isinstance(given, list | tuple) else [given]
    return [spec for spec in specs if spec != NONE]


def given_applications(options: Mapping[str, Any]) -> Applications | None:
    """Returns the applications that the options describe, or None if there are none. Raises UsageError."""
    applications = tuple(_application(spec, options) for spec in specs_of(options))
    if not any(application.command for application in applications):
        is_rerun = options.get("schedule") or options.get("plan")  # then --upload may supply the files of a pack
        keywords = ("pypi",) if is_rerun else ("pypi", "upload")
        for keyword in keywords:
            if options.get(keyword):
                message = "this option is for an application that is a command, and none of yours is; remove it"
                raise UsageError(message, where=Option(keyword))
    return applications or None


def has_command(options: Mapping[str, Any]) -> bool:
    """Returns True if --application names an application with a command. Raises UsageError."""
    return any(_application(spec, {}).command for spec in specs_of(options))


def _application(spec: ApplicationSpec, options: Mapping[str, Any]) -> ApplicationPlan:
    """Loads one value of --application, and adds --upload and --pypi to a command. Raises UsageError."""
    problems: list[Problem] = []
    entry = toml.decode(table_of(spec), ApplicationPlan, problems)
    application = application_files.loaded(entry, Path.cwd(), problems)
    uploads, pypi = tuple(map(os.fspath, options.get("upload") or ())), options.get("pypi") or ()
    if application.command and (uploads or pypi) and not problems:
        for path in uploads:
            if not os.path.exists(os.path.expanduser(path)):
                raise UsageError(f"no such file or folder: {path}", where=Option("upload"))
        entry = replace(entry, upload=(*entry.upload, *uploads), pypi=tuple(dict.fromkeys([*entry.pypi, *pypi])))
        application = application_files.loaded(entry, Path.cwd(), problems)
    _raise_problems(application, problems or list(application_checks.own_problems(application)))
    return application


def check_given(plan: Plan) -> None:
    """Raises UsageError if an application from --application does not fit the plan's system.

    `harness.plan.checks` finds the same mistakes, but would point at the plan instead of the option or its file.
    """
    for application, problems in zip(applications_of(plan), application_checks.problems_of_each(plan), strict=False):
        _raise_problems(application, problems)


def _raise_problems(application: ApplicationPlan, problems: list[Problem]) -> None:
    """Raises UsageError if there are problems, located in the application's file or else at the option."""
    if path := application.original.get("file"):
        toml.raise_problems(Path(os.path.relpath(path)), problems)
    # For a plain URL or command, the user has never seen the key that it became.
    lines = [
        Message(OPTION, ": ", problem.message if problem.key in ("read", "command") else problem.text)
        for problem in problems
    ]
    toml.raise_problems("", [Problem("", "", line) for line in lines])


def notices(applications: Applications | None) -> Iterator[Text]:
    """Yields notices about the files that are sent to the applications, and about what cannot be checked."""
    for application in applications or ():
        paths = application.files.values()
        if paths and not any(map(application_files.is_copy, paths)):
            names = join_with_and(list(dict.fromkeys(name.partition("/")[0] for name in application.files)))
            yield Message(
                f"copying {names} to the application {application.title}; add more files with ", Option("upload")
            )
        if application.write and not application.lists:
            yield f"{application.title} has no `list` request, so lost and duplicate writes are not counted"
        elif not application.counts_duplicates:
            yield f"{application.title} looks up one record at a time, so duplicate writes are not checked"
