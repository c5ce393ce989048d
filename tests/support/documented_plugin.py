"""The plug-in on `docs/plug-ins.md`, as it stands there."""

from __future__ import annotations

import re
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.plugins import installed_plugins


@contextmanager
def installed_example() -> Iterator[None]:
    """Installs the page's plug-in in this process."""
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        write_package(Path(folder))
        patch.syspath_prepend(folder)
        try:
            with installed_plugins(sockets="onethrone_sockets.plugin:PLUGIN"):
                yield
        finally:
            for name in [name for name in sys.modules if name.startswith("onethrone_sockets")]:
                del sys.modules[name]


def write_package(folder: Path) -> None:
    """Saves each block of the page under the file name in its first line."""
    (folder / "onethrone_sockets").mkdir(parents=True)
    (folder / "onethrone_sockets/__init__.py").touch()
    page = (ROOT / "docs/plug-ins.md").read_text(encoding="utf-8")
    for name, source in re.findall(r"```\w+\n# (\S+)\n(.*?)```", page, re.DOTALL):
        (folder / name).write_text(source, encoding="utf-8")
