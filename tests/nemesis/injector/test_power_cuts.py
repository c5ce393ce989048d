"""What a power cut takes from real programs (nemesis/injector/unsynced.py, durable_calls.py), and what it leaves."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from onethrone.nemesis.injector.unsynced import FILES_MAX, WRITEBACK_S
from tests.nemesis.injector import syncing_program
from tests.nemesis.injector.power_cut_trial import Trial
from tests.nemesis.injector.syncing_program import LARGE, LATER, WAYS, files_in
from tests.support.injectors import DEADLINE_S, DIRECTORY, Ensemble, assert_host_is_clean, ensemble, wait_for

SCRIPT = """
import os, signal
def write(name, content, flags=os.O_APPEND):
    descriptor = os.open(name, os.O_WRONLY | os.O_CREAT | flags)
    os.write(descriptor, content)
    return descriptor
{}
print("done", flush=True)
signal.pause()
"""
SUPERVISORS = "pgrep -f 'supervisor of sync[s]' || true"


@pytest.fixture
def trial(tmp_path: Path) -> Iterator[Trial]:
    with contextlib.closing(Trial(tmp_path, tmp_path / "output")) as trial:
        yield trial


def run(trial: Trial, *lines: str) -> None:
    trial.run("-c", SCRIPT.format("\n".join(lines)))


@pytest.mark.parametrize("way", [pytest.param(way, marks=[pytest.mark.slow] * (way == "sync")) for way in WAYS])
def test_a_cut_leaves_what_was_synced_and_no_more(trial: Trial, way: str) -> None:
    trial.run(syncing_program.__file__, way)
    evidence = trial.cut()
    files, expected = files_in(trial.data), WAYS[way][1]
    assert files.keys() == expected.keys()
    assert [name for name in files if files[name] != expected[name]] == []
    if way != "io_uring":
        assert evidence["lost_files"] == 1
        assert 0 < evidence["lost_bytes"] <= len(LATER)


def test_unsynced_writes_outlive_a_kill_and_what_outlives_a_cut_is_durable(trial: Trial) -> None:
    run(trial, "os.fsync(write('log', b'a'))", "write('log', b'bb')", "write('vote', b'1', os.O_SYNC)")
    run(trial, "write('log', b'ccc')")
    assert files_in(trial.data)["log"] == b"abbccc"
    assert trial.cut() == {"lost_bytes": 5, "lost_files": 1, "files": ["log"]}
    run(trial, "write('vote', b'2')")
    assert trial.cut() == {"lost_bytes": 1, "lost_files": 1, "files": ["vote"]}
    assert files_in(trial.data) == {"log": b"a", "vote": b"1"}


def test_a_cut_spares_what_the_run_counts_as_synced_and_what_is_not_its_own(trial: Trial, tmp_path: Path) -> None:
    (trial.data / "before").write_text("before")
    run(trial, "write('early', b'early')", "write('../moved', b'moved')")
    time.sleep(0.02)  # the times of files are coarse
    trial.ask("sync-data")
    run(
        trial,
        "write('early', b' and late'), write('server.log', b'a line'), write('old', b'old')",
        f"os.utime('old', (0, {time.time() - WRITEBACK_S - 1})), os.rename('../moved', 'moved')",
        "write('../outside', b'outside'), os.link('../outside', 'hard'), os.symlink('../outside', 'soft')",
    )
    assert trial.cut() == {"lost_bytes": 9, "lost_files": 1, "files": ["early"]}
    assert (tmp_path / "outside").read_text() == "outside"


def test_a_file_that_was_truncated_or_rewritten_is_not_mixed_with_its_past(trial: Trial) -> None:
    size = len(LARGE)
    run(
        trial,
        f"os.fsync(write('large', b'a' * {size})), write('large', b'b' * {2 * size}, os.O_TRUNC)",
        "os.fsync(write('small', b'aaaa')), os.truncate('small', 2)",
    )
    assert trial.cut()["lost_bytes"] == 0
    assert files_in(trial.data) == {"large": b"b" * 2 * size, "small": b"aa"}


def test_synced_data_behind_a_hole_outlives_an_unsynced_write_that_fills_the_hole(trial: Trial) -> None:
    run(
        trial,
        "db = write('db', b'a', 0); os.ftruncate(db, 1 << 20), os.fsync(db)",
        "os.pwrite(db, b'c', 1 << 16), os.fsync(db), os.write(db, b'b' * 0xFFFF)",
    )
    trial.cut()
    assert files_in(trial.data)["db"].replace(b"\0", b"") in (b"ac", b"a" + b"b" * 0xFFFF + b"c")


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("import ctypes; ctypes.CDLL(None).syscall(425, 1, None)", "it uses io_uring"),
        ("write('/proc/self/fd/1', b'', os.O_SYNC)", "it writes synchronously to a file without a name"),
        (f"for n in range({FILES_MAX}): open(str(n), 'w').close()", f"it has more than {FILES_MAX} files"),
    ],
)
def test_nothing_is_lost_if_we_cannot_tell_what_was_synced(trial: Trial, line: str, why: str) -> None:
    run(trial, "write('log', b'a')", line)
    trial.ask("sync-data")
    run(trial, "write('log', b'b')")
    assert trial.cut() == {"unmodeled": why}
    assert (trial.data / "log").read_text() == "ab"


# ---- on a host ----

DATA = f"{os.path.dirname(DIRECTORY)}/power-cut-data"


def start(hosts: Ensemble) -> None:
    hosts.sh("n1", f"rm -rf {DATA} {DIRECTORY}/out; mkdir {DATA}")
    script = SCRIPT.format("os.fsync(write('log', b'a')), write('log', b'bb')")
    definition = {"syncs": {"wrap_at": 0, "snapshots": True}, "data": {"path": os.path.basename(DATA)}}
    hosts.start("n1", script, cwd=DATA, **definition)
    wait_for(lambda: hosts.sh("n1", f"cat {DIRECTORY}/out") == "done", "it has written")


@pytest.mark.lab
def test_a_cut_hides_the_host_and_takes_data_also_from_a_server_that_is_down(one: Ensemble) -> None:
    start(one)
    one.ask("n1", "kill", fault="f1")
    evidence = one.ask("n1", "power-off", fault="f2")
    assert (evidence["backend"], evidence["lost_bytes"]) == ("snapshots", 2)
    assert "onethrone" in one.sh("n1", "nft list tables")
    assert one.ask("n1", "undo", fault="f1")["held_down_by"] == ["f2"]
    assert one.sh("n1", f"cat {DATA}/log") == "a"
    assert one.ask("n1", "undo", fault="f2")["paused"] is False
    wait_for(lambda: one.sh("n1", f"cat {DATA}/log") == "aabb", "it goes on from what it had synced")


@pytest.mark.lab
def test_a_server_without_snapshots_is_not_touched(one: Ensemble) -> None:
    pid = one.start("n1", "import signal; signal.pause()", syncs={"wrap_at": 0})
    answer = one.injectors["n1"].request("power-off", DEADLINE_S, fault="f1")
    assert "was not started with snapshots" in answer.error
    assert one.ask("n1", "status")["servers"]["server"]["pid"] == pid


@pytest.mark.lab
def test_when_the_supervisor_dies_in_a_cut_the_failure_is_ours(one: Ensemble) -> None:
    start(one)
    one.ask("n1", "power-off", fault="f1")
    one.sh("n1", f"kill -9 $({SUPERVISORS})")
    wait_for(lambda: one.seen.named("n1", "syncs-failed"), "the injector reports it")
    one.ask("n1", "undo", fault="f1")
    assert one.ask("n1", "status")["servers"]["server"]["pid"] is None


@pytest.mark.lab
@pytest.mark.slow
@pytest.mark.parametrize("victim", ["injector", "controller"])
def test_when_we_die_in_a_cut_nothing_is_left(victim: str) -> None:
    with ensemble(1, heal_after_s=5) as hosts:
        start(hosts)
        hosts.ask("n1", "power-off", fault="f1")
        if victim == "injector":
            hosts.sh("n1", f"kill -9 $(cat {DIRECTORY}/pid)")
        hosts.injectors["n1"].close()
        assert_host_is_clean(hosts)
        wait_for(lambda: hosts.sh("n1", SUPERVISORS) == "", "the supervisor exits")
