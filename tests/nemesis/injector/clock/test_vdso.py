"""Clocks that are skewed in the vDSO (nemesis/injector/clock/vdso.py), as the server's own processes read them."""

from __future__ import annotations

import json
import os
import subprocess
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from onethrone.nemesis.injector.clock import vdso
from tests.support.injectors import DIRECTORY, Ensemble, ensemble, wait_for

pytestmark = [
    pytest.mark.lab,
    pytest.mark.slow,
    pytest.mark.skipif(os.uname().machine != "x86_64", reason="the code is for x86-64"),
]

HOUR_MS = 3_600_000
SECOND = 10**9

# Reads its clocks without a pause, so that it is often stopped inside the vDSO, and notices any step back.  It logs
# them between two true times, which it gets by a system call.  The file `fork` makes it start a copy of itself.
CLOCKS = f"""
import ctypes, json, os, subprocess, sys, time
libc, pair = ctypes.CDLL(None), (ctypes.c_int64 * 2)()
def true(clock):
    libc.syscall(228, clock, pair)
    return pair[0] * 10**9 + pair[1]
def time_of_day():
    libc.gettimeofday(pair, None)
    return pair[0] * 10**9 + pair[1] * 1000
last, back, due = 0, False, 0
while True:
    for _ in range(200):
        now = time.monotonic_ns()
        last, back = now, back or now < last
    if true(1) > due:
        due, wall_ahead = true(1) + 2 * 10**7, true(0) - true(1)
        line = dict(pid=os.getpid(), back=back, before=true(1), monotonic=time.monotonic_ns())
        walls = dict(wall=time.time_ns(), of_day=time_of_day(), seconds=libc.time(None) * 10**9)
        line.update({{name: ns - wall_ahead for name, ns in walls.items()}}, after=true(1))
        if line["after"] - line["before"] < 5 * 10**6 and abs(true(0) - true(1) - wall_ahead) < 10**6:
            os.write(1, json.dumps(line).encode() + b"\\n")
        if os.path.exists("{DIRECTORY}/fork"):
            os.unlink("{DIRECTORY}/fork")
            subprocess.Popen(open("/proc/self/cmdline").read().split("\\0")[:-1])
"""


def start(one: Ensemble, mode: str = "monotonic", **more: Any) -> int:
    one.sh("n1", f"rm -f {DIRECTORY}/out")
    pid = one.start("n1", CLOCKS, clock=mode, **more)
    reading(one, pid)
    return pid


def readings(one: Ensemble) -> list[dict[str, Any]]:
    lines = one.sh("n1", f"tail -n 40 {DIRECTORY}/out").splitlines()
    return [json.loads(line) for line in lines if line.endswith("}")]


def reading(one: Ensemble, pid: int, later_s: float = 0.0) -> dict[str, Any]:
    """A reading that this process takes after now, and this much later."""
    since = int(one.sh("n1", "python3 -Sc 'import time; print(time.monotonic_ns())'")) + later_s * SECOND
    fresh = wait_for(lambda: [r for r in readings(one) if r["pid"] == pid and r["before"] > since], "a reading")
    assert not fresh[-1]["back"], "the monotonic clock never goes back"
    return dict(fresh[-1])


def lead_s(line: dict[str, Any], clock: str = "monotonic") -> float:
    return float(line[clock] - line["before"]) / SECOND


def rate(one: Ensemble, pid: int) -> float:
    first, second = reading(one, pid), reading(one, pid, 0.3)
    return float((second["monotonic"] - first["monotonic"]) / (second["before"] - first["before"]))


def standstills(one: Ensemble) -> set[int]:
    """The times that the server has recently read twice."""
    return {a for a, b in pairwise(line["monotonic"] for line in readings(one)) if a == b}


def child_of(one: Ensemble, pid: int) -> int:
    one.sh("n1", f"touch {DIRECTORY}/fork")
    return int(wait_for(lambda: {r["pid"] for r in readings(one)} - {pid}, "the child runs").pop())


def test_every_clock_jumps_and_only_the_monotonic_one_stays_ahead(one: Ensemble) -> None:
    pid = start(one)
    evidence = one.ask("n1", "clock", fault="f1", change="jump", offset_ms=HOUR_MS)
    assert (evidence["backend"], evidence["lead_ms"]) == ("vdso", pytest.approx(HOUR_MS, abs=2000))
    line = reading(one, pid)
    assert [lead_s(line, clock) for clock in ("monotonic", "wall", "of_day")] == pytest.approx([3600] * 3, abs=0.5)
    assert lead_s(line, "seconds") == pytest.approx(3600, abs=1.5)
    one.ask("n1", "undo", fault="f1")
    line = reading(one, pid)
    assert [lead_s(line, clock) for clock in ("monotonic", "wall", "of_day")] == pytest.approx([3600, 0, 0], abs=0.5)


def test_each_fault_takes_back_its_own_error(one: Ensemble) -> None:
    pid = start(one)
    one.ask("n1", "clock", fault="f1", change="skew", rate=10)
    one.ask("n1", "clock", fault="f2", change="jump", offset_ms=HOUR_MS)
    wait_for(lambda: lead_s(reading(one, pid), "wall") > 3602, "it gains")
    one.ask("n1", "undo", fault="f1")
    assert lead_s(reading(one, pid), "wall") == pytest.approx(3600, abs=0.5)


@pytest.mark.compiler
def test_the_code_is_what_its_source_assembles_to(tmp_path: Path) -> None:
    script = f"as {Path(vdso.__file__).with_suffix('.s')} -o o && objcopy -O binary -j .text o code && nm -td o"
    lines = subprocess.check_output(["sh", "-c", script], cwd=tmp_path, text=True).splitlines()
    symbols = {name: int(value) for value, _, name in map(str.split, lines)}
    assert (tmp_path / "code").read_bytes().hex() == vdso.CODE.hex()
    places = {"stubs": vdso.STUBS.start, "timed_wait": vdso.STUBS.stop, "version": -vdso.CODE_AT}
    assert (vdso.ENTRIES | places).items() <= symbols.items()


def test_a_clock_runs_at_the_rate_of_each_fault_and_never_backwards(one: Ensemble) -> None:
    pid = start(one)
    for change, expected in (({"change": "freeze"}, 0), ({"change": "skew", "rate": 10}, 10)):
        one.ask("n1", "clock", fault="f1", **change)
        assert rate(one, pid) == pytest.approx(expected, rel=0.05)
        one.ask("n1", "undo", fault="f1")
        assert lead_s(reading(one, pid)) > -0.01
    one.ask("n1", "clock", fault="f2", change="strobe", period_ms=200)
    wait_for(lambda: len(standstills(one)) > 2, "it stands and leaps")
    one.ask("n1", "undo", fault="f2")
    assert rate(one, pid) == pytest.approx(1, rel=0.05)


def test_a_process_that_starts_under_a_frozen_clock_is_frozen_too(one: Ensemble) -> None:
    pid = start(one)
    one.ask("n1", "clock", fault="f1", change="freeze")
    child = child_of(one, pid)
    wait_for(lambda: rate(one, child) == 0, "its clock stands still")
    one.ask("n1", "undo", fault="f1")
    assert lead_s(reading(one, child)) == pytest.approx(0, abs=0.5)


def test_a_jump_holds_over_a_restart_and_a_wall_clock_alone_goes_back(one: Ensemble) -> None:
    start(one, "wall")
    one.ask("n1", "clock", fault="f1", change="jump", offset_ms=HOUR_MS)
    one.ask("n1", "kill", fault="f2")
    pid = one.ask("n1", "undo", fault="f2")["pid"]
    wait_for(lambda: lead_s(reading(one, pid), "wall") > 3599, "the new process is ahead")
    assert lead_s(reading(one, pid)) == pytest.approx(0, abs=0.01)
    one.ask("n1", "undo", fault="f1")
    assert lead_s(reading(one, pid), "wall") == pytest.approx(0, abs=0.5)


def test_a_supervisor_of_ours_keeps_the_true_time(one: Ensemble) -> None:
    pid = start(one, supervisor=True)
    child = child_of(one, pid)
    one.ask("n1", "clock", fault="f1", change="jump", offset_ms=HOUR_MS)
    assert [lead_s(reading(one, pid)), lead_s(reading(one, child))] == pytest.approx([0, 3600], abs=0.5)


def test_a_paused_server_stays_paused_while_its_clock_is_skewed(one: Ensemble) -> None:
    pid = one.start("n1", "import signal; signal.pause()", clock="monotonic")
    wait_for(lambda: one.state("n1", pid) == "S", "it sleeps")
    one.ask("n1", "pause", fault="f1")
    assert one.ask("n1", "clock", fault="f2", change="freeze")["rate"] == 0
    assert one.state("n1", pid) == "T"


def test_a_server_that_was_paused_inside_its_vdso_is_skewed_when_it_resumes(one: Ensemble) -> None:
    pid = start(one)

    def pause_inside() -> bool:
        one.ask("n1", "undo", fault="f1")
        one.ask("n1", "pause", fault="f1")
        counter, mapping = one.sh("n1", f"cat /proc/{pid}/syscall; grep vdso /proc/{pid}/maps").splitlines()
        return int(counter.split()[-1], 16) in range(*(int(end, 16) for end in mapping.split()[0].split("-")))

    wait_for(pause_inside, "a pause catches it there", deadline_s=300)
    assert one.ask("n1", "clock", fault="f2", change="freeze") == {"skewed_when_resumed": [pid], "mode": "monotonic"}
    one.ask("n1", "undo", fault="f1")
    wait_for(lambda: rate(one, pid) == 0, "its clock stands still")


def test_the_watchdog_ends_a_freeze_and_a_throttle_when_the_injector_is_killed() -> None:
    with ensemble(1) as one:
        pid = start(one)
        one.ask("n1", "clock", fault="f1", change="freeze")
        one.ask("n1", "throttle", fault="f2", percent=1, period_ms=60_000)
        assert one.state("n1", pid) == "T"
        one.sh("n1", f"kill -KILL $(cat {DIRECTORY}/pid)")
        assert rate(one, pid) == pytest.approx(1, rel=0.05)
        one.sh("n1", f"kill -KILL {pid}")
