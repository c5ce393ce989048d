"""The code on `docs/writing-a-fault.md`, run as it stands there."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import ModuleType

from onethrone.extension import Named
from onethrone.nemesis.faults import fault_types_in, fault_types_of
from onethrone.plugin import Plugin
from tests.support.paths import ROOT
from tests.support.plugins import installed_plugins, write_entry_points

PAGE = ROOT / "docs" / "writing-a-fault.md"
FAULT_TYPE_SOURCE, ACTION, DECLARATION = re.findall(r"```python\n(.*?)```", PAGE.read_text(encoding="utf-8"), re.DOTALL)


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


def package_with_the_fault_type(folder: Path) -> Path:
    """Installs the page's plug-in in the folder. Returns the folder, for PYTHONPATH."""
    package = folder / "onethrone_routes"
    package.mkdir(parents=True)
    for name, source in {
        "__init__": "",
        "no_route": FAULT_TYPE_SOURCE,
        "on_host": ACTION,
        "plugin": DECLARATION,
    }.items():
        (package / f"{name}.py").write_text(source, encoding="utf-8")
    write_entry_points(folder, routes="onethrone_routes.plugin:PLUGIN")
    return folder
