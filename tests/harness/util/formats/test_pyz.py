"""The programs for hosts are one file, made of the same bytes every time, and run on old Pythons."""

from __future__ import annotations

import io
import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from onethrone.harness import UsageError
from onethrone.harness.util.formats.pyz import build
from onethrone.node.agent.version import code_version
from tests.support.paths import ROOT
from tests.support.pythons import HOSTS_PYTHON, PYTHONS


def test_two_builds_are_identical_whatever_the_files_dates_and_order(tmp_path: Path) -> None:
    first = build("onethrone.node")
    copy = tmp_path / "onethrone/node"
    shutil.copytree(ROOT / "node", copy)
    shutil.copy(ROOT / "onethrone/__init__.py", copy.parent)
    for name in ("_migrations", "_user_text.py", "checker", "harness"):
        (copy.parent / name).symlink_to(ROOT / "onethrone" / name)
    (copy / "__pycache__").mkdir(exist_ok=True)
    (copy / "notes.txt").write_text("not a program")
    for path in copy.rglob("*"):
        os.utime(path, (1, 1))
        path.chmod(0o700)
    code = (
        "import sys; from onethrone.harness.util.formats.pyz import *; sys.stdout.buffer.write(build('onethrone.node'))"
    )
    environment = {**os.environ, "PYTHONPATH": str(tmp_path), "PYTHONHASHSEED": "7", "TZ": "Asia/Tokyo"}
    result = subprocess.run(
        [sys.executable, "-c", code], cwd="/", env=environment, capture_output=True, check=True, timeout=60
    )
    assert result.stdout == first == build("onethrone.node")


def test_an_archive_holds_sources_only() -> None:
    names = zipfile.ZipFile(io.BytesIO(build("onethrone.node"))).namelist()
    assert {
        "__main__.py",
        "onethrone/__init__.py",
        "onethrone/node/__main__.py",
        "onethrone/node/protocol/server.py",
    } <= set(names)
    assert all(name.endswith(".py") for name in names if name != "digest")


def test_a_compiled_archive_runs_its_bytecode_and_has_the_version_of_its_sources(tmp_path: Path) -> None:
    (tmp_path / "node.pyz").write_bytes(build("onethrone.node", compiled=True))
    code = "from onethrone.node.agent import agent; print(agent.__file__, agent.code_version())"
    environment = {**os.environ, "PYTHONPATH": f"{tmp_path}/node.pyz"}
    output = subprocess.check_output([HOSTS_PYTHON, "-S", "-c", code], cwd="/", env=environment, text=True, timeout=60)
    assert output.split() == [f"{tmp_path}/node.pyz/onethrone/node/agent/agent.pyc", code_version()]


def test_a_package_that_is_not_there_is_named() -> None:
    with pytest.raises(UsageError, match=r"no_such_package"):
        build("no_such_package")


@pytest.mark.parametrize("python", PYTHONS)
def test_the_server_runs_from_its_archive_on_every_python(tmp_path: Path, python: str) -> None:
    archive = tmp_path / "onethrone-node.pyz"
    archive.write_bytes(build("onethrone.node", compiled=True))
    command = [python, str(archive), "serve", "--config", str(tmp_path / "absent.cfg")]
    result = subprocess.run(command, cwd="/", capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 254
    assert (
        result.stderr
        == f"onethrone-node: {tmp_path}/absent.cfg: No such file or directory; give the path of a readable zoo.cfg\n"
    )
