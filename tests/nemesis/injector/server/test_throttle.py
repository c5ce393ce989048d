"""A server that gets only a share of its time (nemesis/injector/server/throttle.py)."""

from __future__ import annotations

import pytest

from tests.support.injectors import DIRECTORY, RUNNING, Ensemble, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.slow]

# A daemon in a session of its own, which logs each stop of 0.2 s or more.
DAEMON = """
import os, time
if os.fork():
    time.sleep(600)
os.setsid()
print(os.getpid())
while True:
    before = time.monotonic()
    time.sleep(0.005)
    if time.monotonic() - before > 0.2:
        print("stopped")
"""


def output(one: Ensemble) -> list[str]:
    return one.sh("n1", f"cat {DIRECTORY}/out").split()


def start(one: Ensemble, **more: object) -> tuple[int, int]:
    """The first process, and the daemon."""
    one.sh("n1", f"rm -f {DIRECTORY}/out")
    return one.start("n1", DAEMON, **more), int(wait_for(lambda: output(one), "the daemon runs")[0])


def test_every_process_is_stopped_again_and_again_and_the_share_is_measured(one: Ensemble) -> None:
    pids = start(one)
    assert one.ask("n1", "throttle", fault="f1", percent=25, period_ms=400)["pids"] == list(pids)
    wait_for(lambda: output(one).count("stopped") >= 4, "the daemon has noticed four stops")
    measured = one.ask("n1", "undo", fault="f1")
    assert 5 < measured["ran_percent"] < 70
    assert measured["stop_ms"] >= 299
    assert all(one.state("n1", pid) in RUNNING for pid in pids)


def test_a_throttle_neither_ends_a_pause_nor_outlasts_its_own_end(one: Ensemble) -> None:
    _, daemon = start(one)
    one.ask("n1", "throttle", fault="f1", percent=90, period_ms=50)
    one.ask("n1", "pause", fault="f2")
    watch = f"for _ in $(seq 20); do grep State /proc/{daemon}/status; sleep 0.01; done | sort -u"
    assert one.sh("n1", watch).split()[1::3] == ["T"]
    assert one.ask("n1", "undo", fault="f1")["held_paused_by"] == ["f2"]
    assert one.state("n1", daemon) == "T"
    one.ask("n1", "undo", fault="f2")
    assert "T" not in one.sh("n1", watch).split()


def test_a_server_that_is_stopped_and_started_meanwhile_is_throttled_again(one: Ensemble) -> None:
    start(one)
    one.ask("n1", "throttle", fault="f1", percent=20, period_ms=200)
    assert not one.ask("n1", "kill", fault="f2", how="stop")["killed_after_stop"]
    pid = one.ask("n1", "undo", fault="f2")["pid"]
    wait_for(lambda: one.state("n1", pid) == "T", "the new process is stopped")


def test_a_supervisor_of_ours_is_not_throttled(one: Ensemble) -> None:
    supervisor, daemon = start(one, supervisor=True)
    one.ask("n1", "throttle", fault="f1", percent=1, period_ms=60_000)
    assert (one.state("n1", supervisor) in RUNNING, one.state("n1", daemon)) == (True, "T")
    one.ask("n1", "undo-all")
    assert one.state("n1", daemon) in RUNNING


def test_a_share_that_is_no_number_is_refused(one: Ensemble) -> None:
    start(one)
    assert (
        one.refused("n1", "throttle", fault="f1", percent="half") == "percent: 'half' is not a number between 1 and 99"
    )
