"""Builds a library with its planted bugs.  tests/recall/README.md describes a library's folder.

We keep none of a library's source.  An edit names a few words of it, and what to put there.  All edits go into one
build, and the setting `mutant` switches one bug on.  So the control is the same program as its mutants.

A recipe can also list real bugs.  Then it builds one program for each affected and each fixed release.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

import msgspec

from onethrone.harness import UsageError

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
BUILDS = ROOT / "build" / "recall" / "libraries"
RECIPE = "bugs.toml"
CAMPAIGN_MINUTES = 10
STEP_S = 900
"""Maximum number of seconds for one step of a build."""


class Edit(msgspec.Struct, forbid_unknown_fields=True):
    """Replaces `find` with `put`, in which `@@` stands for `find`."""

    file: str
    find: str
    put: str
    after: str = ""
    """A unique text.  If it is given, the first `find` after it counts; otherwise `find` must be unique."""

    def applied_to(self, source: str) -> str:
        """Raises UsageError."""
        anchor = self.after or self.find
        remedy = f"Install the release that {RECIPE} names, or correct the edit there."
        if (count := source.count(anchor)) != 1:
            raise UsageError(f"{anchor!r} occurs {count} times, and not once", where=self.file, remedy=remedy)
        start = source.index(anchor) + len(self.after)
        if self.find not in source[start:]:
            raise UsageError(f"no {self.find!r} follows {anchor!r}", where=self.file, remedy=remedy)
        return source[:start] + source[start:].replace(self.find, self.put.replace("@@", self.find), 1)


class Mutant(msgspec.Struct, forbid_unknown_fields=True):
    title: str
    seed: int
    edits: list[Edit] = []
    options: list[str] = []
    """More options for `onethrone`.  `{build}` stands for the folder of the build."""
    minutes: int = CAMPAIGN_MINUTES
    violates: list[str] = []
    """The guarantees that this bug can violate, if the release may also have bugs of its own."""
    faults: list[str] = []
    """The fault types of which a run needs one to trigger this bug, if other bugs may have the same symptom."""
    logs: str = ""
    """A regular expression for a line that this bug makes a server log, for the same purpose."""
    expected: bool = True
    """False if campaigns are known to miss this bug."""
    affected: str = ""
    """For a real bug, the release in which to search for it."""
    fixed: str = ""
    """For a real bug, the release for the control."""
    report: str = ""
    """For a real bug, the URL of the upstream report."""

    def __post_init__(self) -> None:
        keys = (self.affected, self.fixed, self.report)
        if any(keys) and not all(keys):
            raise ValueError("a real bug needs all three of `affected`, `fixed` and `report`")


class Recipe(msgspec.Struct, forbid_unknown_fields=True):
    bugs: dict[str, Mutant]
    requires: list[str] = []
    includes: list[str] = []
    """Folders of this repository whose files are copied into the build."""
    fetch: str = ""
    edits: list[Edit] = []
    build: str = ""
    system: str = ""
    """A built-in system to run, instead of the folder's system file."""
    switch: str = "mutant={mutant}"
    """The argument of `--set` that selects a bug.  For a real bug, `{mutant}` stands for a release."""


def folders() -> list[Path]:
    return sorted(path.parent for path in HERE.glob(f"*/{RECIPE}"))


def recipe_of(folder: Path) -> Recipe:
    """Raises UsageError."""
    try:
        return msgspec.toml.decode((folder / RECIPE).read_bytes(), type=Recipe)
    except msgspec.DecodeError as error:
        raise UsageError(str(error), where=str(folder / RECIPE)) from None


def build(folder: Path, target: Path) -> None:
    """Builds a copy of the folder in `target`, unless that is up to date.  Raises UsageError."""
    recipe, stamp = recipe_of(folder), target / ".built"
    sources = [*(ROOT / name for name in recipe.includes), folder]
    digest = _digest(sources)
    if stamp.exists() and stamp.read_text() == digest:
        return
    shutil.rmtree(target, ignore_errors=True)
    for source in sources:
        shutil.copytree(source, target, dirs_exist_ok=True)
    _run("requires", [str(ROOT / "tools" / "require"), *recipe.requires], target)
    _run("fetch", ["sh", "-ec", recipe.fetch], target)
    for edit in recipe.edits + [edit for mutant in recipe.bugs.values() for edit in mutant.edits]:
        file = target / edit.file
        if not file.is_file():
            raise UsageError(f"an edit names {edit.file}, which `fetch` did not create", where=str(folder / RECIPE))
        file.write_text(edit.applied_to(file.read_text(encoding="utf-8")), encoding="utf-8")
    _run("build", ["sh", "-ec", recipe.build], target)
    stamp.write_text(digest)


def _digest(sources: list[Path]) -> str:
    paths = sorted(path for source in sources for path in source.rglob("*"))
    files = [path for path in paths if path.is_file() and path.suffix != ".pyc"]
    return hashlib.sha256(b"".join(path.name.encode() + path.read_bytes() for path in files)).hexdigest()


def _run(step: str, command: list[str], folder: Path) -> None:
    environment = os.environ | {"PYTHON": sys.executable}
    try:
        subprocess.run(command, cwd=folder, env=environment, timeout=STEP_S, check=True)
    except subprocess.SubprocessError:
        raise UsageError(f"the step `{step}` failed or hung; its output is above", where=str(folder / RECIPE)) from None
