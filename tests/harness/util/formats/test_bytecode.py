"""Programs for hosts are compiled once, by the Python that hosts run. Without it or its cache, they still work."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from onethrone.harness.util.formats import bytecode
from tests.support.pythons import HOSTS_PYTHON

SOURCES = {"hello.py": b"print('hello')"}


@pytest.fixture(autouse=True)
def python(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A system Python that logs its starts. The cache is empty."""
    script = tmp_path / "python3"
    script.write_text(f'#!/bin/sh\necho >> {script}.log\nexec {HOSTS_PYTHON} "$@"\n')
    script.chmod(0o755)
    monkeypatch.setattr(bytecode, "SYSTEM_PATH", str(tmp_path))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return script


def starts(python: Path) -> int:
    return Path(f"{python}.log").read_text().count("\n")


def output_of(sources: dict[str, bytes], folder: Path) -> str:
    (folder / "hello.pyc").write_bytes(bytecode.compile_for_hosts("hello", sources)["hello.pyc"])
    return subprocess.check_output([HOSTS_PYTHON, "-S", folder / "hello.pyc"], text=True, timeout=60)


def cache_files(folder: Path) -> list[Path]:
    return list(folder.glob("cache/onethrone/bytecode/*"))


def test_a_program_is_compiled_again_only_when_its_sources_or_the_python_change(python: Path, tmp_path: Path) -> None:
    assert output_of(SOURCES, tmp_path) == output_of(SOURCES, tmp_path) == "hello\n"
    assert starts(python) == 1
    changed = {"hello.py": b"print('hullo')"}
    assert output_of(changed, tmp_path) == "hullo\n"
    os.utime(python, (1, 1))
    assert output_of(changed, tmp_path) == "hullo\n"
    assert starts(python) == 3
    assert len(cache_files(tmp_path)) == 1


def test_a_damaged_cache_file_is_not_used(tmp_path: Path) -> None:
    bytecode.compile_for_hosts("hello", SOURCES)
    (file,) = cache_files(tmp_path)
    file.write_bytes(file.read_bytes().replace(b"print", b"prinz"))
    assert output_of(SOURCES, tmp_path) == "hello\n"


def test_another_users_cache_file_is_not_used(python: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bytecode.compile_for_hosts("hello", SOURCES)
    other_user = os.geteuid() + 1
    monkeypatch.setattr(os, "geteuid", lambda: other_user)
    bytecode.compile_for_hosts("hello", SOURCES)
    assert starts(python) == 2


def test_a_cache_that_cannot_be_written_is_no_error(tmp_path: Path) -> None:
    (tmp_path / "cache").write_text("not a folder")
    assert output_of(SOURCES, tmp_path) == "hello\n"


def test_there_is_no_bytecode_if_the_python_fails_or_is_missing(python: Path) -> None:
    assert bytecode.compile_for_hosts("hello", {"hello.py": b"not Python at all"}) == {}
    python.unlink()
    assert bytecode.compile_for_hosts("hello", SOURCES) == {}
