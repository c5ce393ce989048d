"""How long a server waited for a CPU, from the scheduler's counters (nemesis/injector/cpu_wait.py)."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator

import pytest

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.cpu_wait import TICK_NS, Sample, ThreadTimes, take_sample, wait_between
from tests.support.injectors import wait_for

MS = 1_000_000
Spawn = Callable[[str], int]


def sample(time_ms: int, threads_ms: list[tuple[int, int]], exited_ms: int = 0, timeslices: int = 0) -> Sample:
    """One process.  Each thread has its time on a CPU and its time waiting for one."""
    threads = {
        number: ThreadTimes(ran * MS, waited * MS, timeslices) for number, (ran, waited) in enumerate(threads_ms)
    }
    total_ms = sum(ran for ran, _ in threads_ms) + exited_ms
    return Sample(time_ms * MS, threads, [total_ms * MS // TICK_NS])


@pytest.mark.parametrize(
    ("after", "expected_ms"),
    [
        pytest.param(sample(500, [(1, 3)]), None, id="idle"),
        pytest.param(sample(500, [(125, 375)] * 8), (500, 1000, 0), id="eight threads spin on two cores"),
        pytest.param(sample(500, [(62, 438)] * 8), (500, 496, 4), id="eight threads spin on one core"),
        pytest.param(sample(500, [(100, 400)]), (500, 100, 400), id="one thread beside busy loops"),
        pytest.param(sample(500, [(25, 350)] * 4), (500, 100, 400), id="threads that wait at the same time"),
        pytest.param(sample(500, [(7, 30)] * 4, timeslices=200), None, id="many wake-ups with a normal wait"),
        pytest.param(sample(500, [(7, 400)], timeslices=200), (500, 7, 350), id="many wake-ups on a busy machine"),
        pytest.param(sample(500, [(5, 20)], exited_ms=95), (500, 100, 400), id="short-lived children"),
        pytest.param(sample(500, [(1, 10)], exited_ms=10), None, id="the rounding of clock ticks"),
        pytest.param(sample(500, [(10, 2000)]), (2000, 10, 1990), id="a wait that began earlier"),
        pytest.param(sample(500, [(0, 0), (9000, 9000)]), None, id="an old process that was just attached"),
    ],
)
def test_a_wait_counts_as_far_as_the_server_got_less_than_one_cpu(
    after: Sample, expected_ms: tuple[int, int, int] | None
) -> None:
    report = wait_between(sample(0, [(0, 0)]), after)
    assert (report and tuple(report[name] // MS for name in ("span_ns", "ran_ns", "waited_ns"))) == expected_ms


@pytest.fixture
def spawn() -> Iterator[Spawn]:
    """Starts shell scripts that all share one core."""
    processes: list[subprocess.Popen[bytes]] = []

    def start(script: str) -> int:
        processes.append(subprocess.Popen(["sh", "-c", script]))
        os.sched_setaffinity(processes[-1].pid, [min(os.sched_getaffinity(0))])
        return processes[-1].pid

    yield start
    for process in processes:
        process.kill()
        process.wait()


SPIN = "while :; do :; done"
IN_THREADS = "import threading; threading.Thread(target=lambda: any(iter(int, 1))).start()"


@pytest.mark.slow
@pytest.mark.parametrize("script", [SPIN, f"exec {sys.executable} -c '{IN_THREADS}'", "while :; do /bin/true; done"])
def test_a_real_process_beside_busy_loops_waits_whenever_it_does_not_run(script: str, spawn: Spawn) -> None:
    for _ in range(3):
        spawn(SPIN)
    pid = spawn(script)
    before = take_sample([pid])
    wait_for(lambda: linux.cpu_ticks_and_threads(pid)[0] - before.process_ticks[0] >= 10, "it has had some CPU time")
    report = wait_between(before, take_sample([pid]))
    assert report is not None
    # How much CPU time it gets is up to the scheduler.  But it never sleeps, so it has waited for the rest.
    assert report["waited_ns"] > (report["span_ns"] - report["ran_ns"]) / 2


def test_a_stopped_process_does_not_wait_for_a_cpu(spawn: Spawn) -> None:
    rival, pid = spawn(SPIN), spawn(SPIN)
    os.kill(pid, signal.SIGSTOP)
    wait_for(lambda: linux.states_of([pid]) == ["T"], "it has stopped")
    before, rival_ticks = take_sample([pid]), linux.cpu_ticks_and_threads(rival)[0]
    wait_for(lambda: linux.cpu_ticks_and_threads(rival)[0] > rival_ticks + 5, "the other one has run")
    assert wait_between(before, take_sample([pid])) is None
