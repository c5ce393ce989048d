"""Keeps `onethrone --help` fast. Its time is spent on imports, which unlike time can be tested on a busy machine."""

from __future__ import annotations

import re
import sys
from pathlib import Path

from tests.structure.partial_copy import PartialCopy


def test_help_imports_little_more_than_click_and_the_declarations(tmp_path: Path) -> None:
    whole = PartialCopy(tmp_path, without=())
    whole.run(tmp_path, "--help")[0].expect(0)
    packages = {name.partition(".")[0] for name in whole.loaded if not name.startswith("_")}
    assert packages - sys.stdlib_module_names <= {"click", "onethrone", "sitecustomize"}
    assert {"logging", "subprocess"}.isdisjoint(whole.loaded)
    declaration = re.compile(r"onethrone\.(declarations.*|plugins\.\w+(\.plugin)?)")
    others = [name for name in whole.loaded if name.startswith("onethrone.") and not declaration.fullmatch(name)]
    assert not [name for name in others if name.startswith("onethrone.plugins.")]
    assert len(others) < 20, others
