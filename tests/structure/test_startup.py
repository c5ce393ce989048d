"""Keeps `onethrone --help` fast. Its time is spent on imports, which unlike time can be tested on a busy machine."""

from __future__ import annotations

import importlib.metadata
import re
import shutil
import sys
from pathlib import Path

import pytest

from onethrone import extension
from tests.structure.partial_copy import PartialCopy
from tests.support.plugins import write_entry_points


def test_help_imports_little_more_than_click_and_the_declarations(tmp_path: Path) -> None:
    whole = PartialCopy(tmp_path, without=())
    whole.run(tmp_path, "--help")[0].expect(0)
    packages = {name.partition(".")[0] for name in whole.loaded if not name.startswith("_")}
    assert packages - sys.stdlib_module_names <= {"click", "onethrone", "sitecustomize"}
    assert {"importlib.metadata", "logging", "subprocess"}.isdisjoint(whole.loaded)
    declaration = re.compile(r"onethrone\.(declarations.*|plugins\.\w+(\.plugin)?)")
    others = [name for name in whole.loaded if name.startswith("onethrone.") and not declaration.fullmatch(name)]
    assert not [name for name in others if name.startswith("onethrone.plugins.")]
    assert len(others) < 20, others


@pytest.mark.parametrize("is_zipped", [False, True])
def test_we_find_the_same_entry_points_as_importlib(
    is_zipped: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("hidden", "first"):
        (folder := tmp_path / name).mkdir()
        write_entry_points(folder, acme=f"{name}:PLUGIN [fast]\n# old = a:B\n[console_scripts]\nacme = a:main")
        monkeypatch.syspath_prepend(shutil.make_archive(str(folder), "zip", folder) if is_zipped else folder)
    expected = sorted((entry.name, entry.value) for entry in importlib.metadata.entry_points(group=extension.GROUP))
    assert ("acme", "first:PLUGIN [fast]") in expected
    assert sorted(extension._entry_points()) == expected
