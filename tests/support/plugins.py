"""Installs a plug-in for the length of a test, through a real entry point."""

from __future__ import annotations

import contextlib
import os
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from onethrone import extension
from onethrone.checker.model import extensions, op_types
from onethrone.plugin import Plugin
from tests.support.paths import ROOT


def write_entry_points(folder: Path, **targets: str) -> None:
    """Makes `folder` look like site-packages with a package that has these plug-ins, each as MODULE:NAME."""
    name = "_".join(["test", *targets])
    info = folder / f"{name}-1.dist-info"
    info.mkdir()
    (info / "METADATA").write_text(f"Name: {name}\nVersion: 1\n")
    lines = [f"[{extension.GROUP}]", *(f"{plugin} = {target}" for plugin, target in targets.items())]
    (info / "entry_points.txt").write_text("\n".join(lines))


@contextlib.contextmanager
def installed_plugins(*plugins: Plugin, **targets: str) -> Iterator[None]:
    """Installs plug-ins in this process. `targets` has further entry points, each as MODULE:NAME."""
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        for number, plugin in enumerate(plugins):
            patch.setattr(sys.modules[__name__], f"PLUGIN_{number}", plugin, raising=False)
            targets[plugin.name] = f"{__name__}:PLUGIN_{number}"
        write_entry_points(Path(folder), **targets)
        patch.syspath_prepend(folder)
        _forget_plugins()
        try:
            yield
        finally:
            _forget_plugins()


@contextlib.contextmanager
def example_plugin() -> Iterator[None]:
    """Installs `examples/plugin` in this process and in its children, without the seconds that pip would take."""
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(ROOT / "examples/plugin")
        with installed_plugins(traffic="onethrone_traffic.plugin:PLUGIN"):
            entry_points, package = sys.path[:2]
            patch.setenv("PYTHONPATH", os.pathsep.join([entry_points, package]), prepend=os.pathsep)
            yield


def _forget_plugins() -> None:
    """Clears what is cached by a plug-in's name, which another test may use for a different plug-in."""
    for cached in (extension._discover, extensions._loaded, op_types.op_types_of, op_types.client_op_names):
        cached.cache_clear()
