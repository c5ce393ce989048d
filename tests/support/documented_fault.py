"""The code on `docs/writing-a-fault.md`, run as it stands there."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import ModuleType

from onethrone.extension import Named
from onethrone.nemesis.faults import fault_types_in, fault_types_of
from onethrone.plugin import Plugin
from tests.support.paths import ROOT
from tests.support.plugins import installed_plugins

PAGE = ROOT / "docs" / "writing-a-fault.md"
FAULT_TYPE_SOURCE, ACTION = re.findall(r"```python\n(.*?)```", PAGE.read_text(encoding="utf-8"), re.DOTALL)


@contextmanager
def registered_fault_type(source: str = FAULT_TYPE_SOURCE) -> Iterator[str]:
    """Register the fault type in this source for the duration of the block, and yield its name."""
    module = ModuleType("written")
    exec(compile(source, str(PAGE), "exec"), vars(module))
    [fault_type] = fault_types_in(module)
    with installed_plugins(
        Plugin(name="routes", summary="", fault_types=(Named(fault_type.name, lambda: fault_type),))
    ):
        fault_types_of(["routes"])
        yield fault_type.name


def checkout_with_the_fault_type(folder: Path) -> Path:
    """Make a package `onethrone` in the folder, with the page's two changes.  Returns the folder, for PYTHONPATH."""
    package = folder / "onethrone"
    shutil.copytree(ROOT / "nemesis", package / "nemesis")
    for entry in (ROOT / "onethrone").iterdir():
        if entry.name not in ("nemesis", "__pycache__"):
            (package / entry.name).symlink_to(entry)
    (folder / "pyproject.toml").symlink_to(ROOT / "pyproject.toml")
    (package / "nemesis/fault_types/no_route.py").write_text(FAULT_TYPE_SOURCE, encoding="utf-8")
    with (package / "nemesis/injector/actions.py").open("a", encoding="utf-8") as actions:
        actions.write(f"\n\n{ACTION}")
    return folder
