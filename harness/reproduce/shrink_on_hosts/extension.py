"""What plug-ins add to the pytest file of a shrunk failure (`Campaigning.tests`)."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple, Protocol

from onethrone.extension import ExtensionPoint, Loader
from onethrone.harness.plan import keys
from onethrone.harness.plan.schema import Plan


class UserFiles(NamedTuple):
    """The user's own code that a regression test runs, so that a fix makes it pass.

    Attributes:
        files: The files that must exist.
        folders: The folders that the test's arguments name.
        project: The folder that the test should run in, if the plug-in knows it.
        packed_plan: The plan for the recipient of a pack, who lacks this code. None if the plug-in has no such code.
    """

    files: Sequence[Path] = ()
    folders: Sequence[str] = ()
    project: str | None = None
    packed_plan: Plan | None = None


@dataclass
class RegressionDraft:
    """The parts of a test that plug-ins add to.

    Attributes:
        folder: The test's folder, for copies of files. The test calls it `HERE`.
        literal: Returns Python source for a value. The run may be untrusted, so all its text must go through this.
        keywords: Source lines for the arguments of the test's marker, each with its comma.
        preparation: The test function's first statements, indented.
        tables: The keys of the plan that is saved next to the test. They must not give consent.
    """

    folder: Path
    literal: Callable[[object], str]
    keywords: list[str]
    preparation: str
    tables: dict[str, Any]


class RegressionTests:
    """Repeats a plug-in's plan keys in a test. Without this extension, a target's keys are saved as they are."""

    consent_option = ""
    """The pytest option that allows the test to use the plug-in's platform, if it needs one."""
    consent_placeholder = ""
    """What stands for that option's value in a report."""

    def consent(self, plan: Plan) -> str:
        """Returns the value of `consent_option` for the plan's own platform."""
        return ""

    def user_files(self, plan: Plan) -> UserFiles:
        """Returns the user's code that the plug-in's keys name."""
        return UserFiles()

    def add_to(self, test: RegressionDraft, plan: Plan) -> None:
        """Adds the plug-in's keys to the test, and copies the files that they need. Raises OSError."""


# Stands for `onethrone.plugin.Campaigning`, which the core may not import.
class _Declared(Protocol):
    @property
    def tests(self) -> Loader[RegressionTests] | None: ...


_CAMPAIGNS: ExtensionPoint[_Declared] = ExtensionPoint("campaigns")


def regression_tests(plugins: Iterable[str]) -> list[RegressionTests]:
    """Loads the extensions of these plug-ins. Raises PluginError if one is missing."""
    return [declared.tests() for declared in _CAMPAIGNS.of(plugins) if declared.tests]


def extensions_for(plan: Plan) -> list[RegressionTests]:
    """Loads the extensions of the plug-ins whose keys the plan sets."""
    return regression_tests(keys.owners(keys.values_in(plan.parts)))


def identifier(text: str) -> str:
    """Returns the text with underscores for characters that a Python name cannot have, at most 80 long."""
    return re.sub(r"\W", "_", text, flags=re.ASCII)[:80]
