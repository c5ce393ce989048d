"""Fetching programs into the controller's cache, and the table `[programs]`."""

from __future__ import annotations

import hashlib
import os
import threading
from pathlib import Path

import msgspec
import pytest

from onethrone.harness.hosts import programs_on_host
from onethrone.harness.systems.interface import Program
from onethrone.harness.systems.packages import program_cache
from onethrone.harness.systems.packages.program_cache import (
    Contents,
    HostPlatform,
    UnavailableProgram,
    cached,
)
from onethrone.harness.systems.programs import fetched
from onethrone.harness.util.filesystem import user_dirs
from onethrone.harness.util.process import signals
from tests.support.programs import HOST, build


@pytest.fixture(autouse=True)
def empty_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


def use(text: str) -> Path:
    with cached("thing", [text], lambda folder: build(folder, text)) as tree:
        return tree.path


# ---- the cache -------------------------------------------------------------------------------------------------------


def test_a_tree_that_many_want_at_once_is_built_once() -> None:
    builds, start = [], threading.Barrier(4)

    def counted(folder: Path) -> Contents:
        builds.append(folder)
        return build(folder)

    def read(_: int) -> str:
        start.wait(60)
        with cached("thing", ["request"], counted) as tree:
            return (tree.path / "file").read_text()

    assert signals.thread_map(read, range(4)) == ["1234"] * 4
    assert len(builds) == 1


def test_a_build_that_fails_or_was_killed_leaves_no_tree() -> None:
    scratches = []

    def failing(folder: Path) -> Contents:
        scratches.append(folder)
        build(folder, "half")
        raise UnavailableProgram("the network is gone")

    with pytest.raises(UnavailableProgram), cached("thing", ["whole"], failing):
        pass
    assert not list(user_dirs.programs().parent.glob("*/*"))
    for killed in (scratches[0], scratches[0].parent.with_name("other") / "tree"):
        killed.mkdir(parents=True)
    assert (use("whole") / "file").read_text() == "whole"
    assert not list(scratches[0].parents[1].iterdir())


def test_a_full_cache_drops_the_least_recently_used_tree_unless_a_run_has_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(program_cache, "CACHE_BYTES_MAX", 250_000)
    with cached("thing", ["held"], lambda folder: build(folder, "h" * 100_000)) as held:
        old, reused = use("o" * 100_000), use("r" * 100_000)
        for request in user_dirs.programs().parent.glob("requests/*"):
            os.utime(request, (1, 1))
        use("r" * 100_000)
        new = use("n" * 100_000)
        assert [path.exists() for path in (held.path, old, reused, new)] == [True, False, True, True]


# ---- uploads ---------------------------------------------------------------------------------------------------------


def test_an_uploaded_file_is_a_command_for_everybody_and_has_its_own_hash(tmp_path: Path) -> None:
    (tmp_path / "a.out").write_text("one")
    (tmp_path / "a.out").chmod(0o600)
    program = Program("thingd", upload=str(tmp_path / "a.out"))
    with fetched(program, HOST) as first:
        (tmp_path / "a.out").write_text("two")
        with fetched(program, HOST) as second:
            assert (first.sha256, second.sha256) == tuple(hashlib.sha256(text).hexdigest() for text in (b"one", b"two"))
        assert (first.path / "thingd").read_text() == "one"
        assert (first.path / "thingd").stat().st_mode & 0o777 == 0o755
    assert user_dirs.programs().parent.stat().st_mode & 0o777 == 0o700


def test_an_uploaded_module_has_the_name_of_its_key(tmp_path: Path) -> None:
    (tmp_path / "v2.py").write_text("x = 1")
    for name in ("raft_lib", "raft-lib"):
        with fetched(Program(name, upload=str(tmp_path / "v2.py")), HOST) as tree:
            assert (tree.path / f"{name}.py").read_text() == "x = 1"


def test_an_uploaded_folder_has_nothing_from_outside_and_no_results(tmp_path: Path) -> None:
    for path in ("app/bin/run", "app/.git/HEAD", "app/results/x", "app/lib/results/kept", "secret/key"):
        (tmp_path / path).parent.mkdir(parents=True)
        (tmp_path / path).write_text(path)
    (tmp_path / "app/link").symlink_to(tmp_path / "secret")
    os.mkfifo(tmp_path / "app/pipe")
    with fetched(Program("app", upload=str(tmp_path / "app")), HOST) as tree:
        copied = [os.path.join(folder, name) for folder, _, names in os.walk(tree.path) for name in names]
        assert sorted(os.path.relpath(path, tree.path) for path in copied) == ["app/bin/run", "app/lib/results/kept"]
        assert (tree.path / "app/link").is_symlink()


@pytest.mark.parametrize("path", ["/nowhere/thingd", "/dev/zero"])
def test_only_files_and_folders_are_uploaded(path: str) -> None:
    with pytest.raises(UnavailableProgram, match=f"cannot upload {path}: no such file or folder"):
        fetched(Program("thingd", upload=path), HOST)


def test_a_colleague_learns_that_a_run_comes_without_its_uploads(tmp_path: Path) -> None:
    program = Program("thingd", upload=str(tmp_path / "build/thingd"))
    with pytest.raises(UnavailableProgram, match="Build it, or correct the path"):
        fetched(program, HOST)
    for name in ("history.jsonl", "plan.toml"):
        (tmp_path / name).touch()
    with pytest.raises(UnavailableProgram, match="ask whoever sent you the run"):
        fetched(program, HOST)


@pytest.mark.parametrize("answer", [["x86_64", "", "2"], ["x86_64", "3.9.2", "2." + "9" * 5000], ["-x", "3.9.2", ""]])
def test_a_host_cannot_report_just_any_platform(answer: list[str]) -> None:
    assert msgspec.convert(programs_on_host.probe(""), HostPlatform).machine == os.uname().machine
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert(answer, HostPlatform)
