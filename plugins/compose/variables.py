"""Lets a setting change a Compose file's variable: `--set ELECTION_MS=500`, or `compose.yaml/ELECTION_MS=500`.

A variable may change anything, even the members, so it is substituted before the first boot. The result is a
copy of the project (`copies`), which each run saves as usual.  So reruns and packs keep the value.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path

from onethrone.harness import Message, Option, UsageError
from onethrone.harness.systems import notation
from onethrone.plugins.compose import file as compose_file
from onethrone.plugins.compose.file import Project
from onethrone.plugins.system_files import schema


def project_with(path: Path, changes: Iterable[str]) -> Project | None:
    """Reads the Compose project of the system in `path`, with the variables that `changes` (NAME=VALUE) set.

    Returns None if there is no variable to change. Raises UsageError if a variable is unknown or already substituted.
    """
    file, changes = schema.read(path), list(changes)
    values = notation.settings_table(changes, [change.partition("=")[0] for change in changes])
    wanted = {name: value for name, value in values.items() if name not in file.settings}
    if not wanted or (compose := schema.compose_file_of(path, file.settings)) is None:
        return None
    project = compose_file.read(compose, wanted)
    if project.variables is None:
        if wanted.items() <= project.copy.header.settings.items():
            return None
        raise UsageError(
            f"cannot change {', '.join(wanted)}, because the variables in a run's copy of {compose.name} are already "
            "substituted",
            remedy=Message(
                "If you have the original Compose file, add it to this command with ",
                Option("system"),
                f". Otherwise, copy the run's folder, edit the values in its {compose.parent.name}/{compose.name}, "
                "and pass the new folder to ",
                Option("schedule"),
                " without this setting.",
            ),
        )
    if name := next((name for name in wanted if name not in project.variables), ""):
        known = [*project.variables, *file.settings]
        raise UsageError(
            f"the file does not use a variable named {name} (available: {', '.join(known) or 'none'})",
            where=compose.name,
            remedy=f"To make a value configurable, replace it with ${{{name.upper()}:-DEFAULT}} in the Compose file.",
        )
    return project


def label(name: str, project: Project | None) -> str:
    """Returns a file name made of `name` and the project's variable settings, to tell variants of a system apart."""
    values = project.copy.header.settings.items() if project else ()
    return re.sub(r"[^\w-]", "_", "-".join([name, *(word for pair in values for word in pair)]), flags=re.ASCII)[:100]


def without_variables(path: Path, changes: Iterable[str]) -> list[str]:
    """Returns the `changes` that do not set an already substituted Compose variable. Raises UsageError."""
    compose = schema.compose_file_of(path)
    filled = compose_file.read(compose).copy.header.settings if compose else {}
    return [change for change in changes if change.partition("=")[0] not in filled]
