"""What the source `maven` refuses, and how it treats an `mvn` that is missing, broken or stuck."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from onethrone.errors import UsageError
from onethrone.harness.systems.packages.program_cache import UnavailableProgram
from onethrone.harness.systems.programs import problems, releases_of
from onethrone.plugins.maven import mvn
from onethrone.systems import Program
from tests.support.deadlines import runs, wait_until

LIBRARY = Program("library", maven="org.example:library")


def install_mvn(folder: Path, script: str, monkeypatch: pytest.MonkeyPatch) -> None:
    (folder / "mvn").write_text(f"#!/bin/sh\n{script}\n")
    (folder / "mvn").chmod(0o755)
    monkeypatch.setenv("PATH", f"{folder}:{os.environ['PATH']}")


@pytest.mark.parametrize("version", ["", "4.4.0", "2.0.0.Beta1", "33.0-jre"])
def test_coordinates_are_separated_by_white_space(version: str) -> None:
    assert not list(problems(Program("any-key", maven="org.a:b_2.13 c:d-e:1.2\n  f:g:3.Final\n", version=version)))


@pytest.mark.parametrize(
    "origin",
    [
        "library",
        "a:b:1.0",
        "a:b c:d",
        "a:b c:d:jar:1",
        "a:b c:d:[1,2)",
        "a:b c:d:LATEST",
        "a:b c:d:1-SNAPSHOT",
        "a:b a:b:1",
        "a:${env.SECRET}",
        "a:b</artifactId>",
        "a:..",
        "a/../b:c",
        "-Da:b",
    ],
)
def test_anything_but_exact_coordinates_is_refused(origin: str) -> None:
    (problem,) = problems(Program("library", maven=origin))
    assert problem.startswith("maven ")


@pytest.mark.parametrize("version", ["LATEST", "RELEASE", "1.0-SNAPSHOT", "[1,)", "1${x}", "1<", "1..2"])
def test_anything_but_a_release_is_refused(version: str) -> None:
    assert "must be a release" in next(problems(Program("library", maven="a:b", version=version)))


def test_a_missing_maven_is_not_blamed_on_the_release(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(UsageError, match=r"(?s)mvn is not on your PATH.*apt-get install maven") as raised:
        releases_of(LIBRARY)
    assert not isinstance(raised.value, UnavailableProgram)


def test_a_maven_that_does_not_start_is_quoted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_mvn(tmp_path, "echo JAVA_HOME is not defined correctly >&2; exit 1", monkeypatch)
    with pytest.raises(UsageError, match="needs Maven and Java, but mvn did not start: JAVA_HOME is not defined"):
        releases_of(LIBRARY)


def test_a_stuck_maven_times_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_mvn(tmp_path, "exec sleep 60", monkeypatch)
    with pytest.raises(UnavailableProgram, match=r"timed out after 0\.05 s"):
        mvn.run(tmp_path / "project", "", display_name="library", deadline_s=0.05)


@pytest.mark.slow
def test_maven_dies_with_onethrone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pid_file = tmp_path / "pid"
    install_mvn(tmp_path, f"echo $$ > {pid_file}; exec sleep 600", monkeypatch)
    code = "import pathlib; from onethrone.plugins.maven import mvn; mvn.run(pathlib.Path('p'), '', display_name='')"
    with subprocess.Popen([sys.executable, "-c", code], cwd=tmp_path) as parent:
        try:
            wait_until(lambda: pid_file.exists() and bool(pid_file.read_text()))
            pid = int(pid_file.read_text())
            wait_until(lambda: runs(pid))
            assert runs(pid)
        finally:
            parent.kill()
    wait_until(lambda: not runs(pid))
    assert not runs(pid)
