"""Splits the tests in two: `--part=core` runs without plug-ins, and `--part=others` is every other test."""

from __future__ import annotations

import pkgutil
from pathlib import Path

import pytest

import onethrone.plugins

TESTS = Path(__file__).parent
MARKER = "needs_plugins"
_CORE_FOLDERS = tuple(f"{TESTS / folder}/" for folder in (*onethrone.FOLDERS, "api") if folder != "plugins")


def part_of(item: pytest.Item) -> str:
    """Returns the one part that runs a test."""
    return "core" if _tests_the_core(item.path) and not item.get_closest_marker(MARKER) else "others"


def can_ignore(path: Path, part: str | None) -> bool:
    """Returns True if a file or folder has no test of this part, so that pytest need not import it."""
    if part == "core":
        return path.parent == TESTS and not _tests_the_core(path)
    if part == "others" and _tests_the_core(path) and path.match("test_*.py"):
        return MARKER not in path.read_text(encoding="utf-8")
    return False


def refuse_plugins() -> None:
    """Raises UsageError if one of our plug-ins can be imported, because passing tests would then prove nothing."""
    if names := [module.name for module in pkgutil.iter_modules(onethrone.plugins.__path__)]:
        raise pytest.UsageError(f"--part=core found the plug-ins {', '.join(names)}. Run tools/without-plugins.")


def _tests_the_core(path: Path) -> bool:
    return f"{path}/".startswith(_CORE_FOLDERS)
