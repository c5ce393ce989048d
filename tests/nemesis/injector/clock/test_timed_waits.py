"""Programs wait as they should before, during and after each clock fault, or the fault is left out.

Each program in waiters/ first prints how many ways of waiting it has.  After each wait of 20 ms, it prints the way's
name and its wall clock.  The name begins with WRONG if the wait failed or ended early, or monotonic time went back.
"""

from __future__ import annotations

import os
import subprocess
import time
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from tests.support.injectors import DIRECTORY, Ensemble, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.uname().machine != "x86_64", reason="the code is for x86-64")]

SOURCES = Path(__file__).parent / "waiters"
JUMP: dict[str, Any] = {"change": "jump", "offset_ms": 3_600_000}
CHANGES: list[dict[str, Any]] = [
    {"change": "jump", "offset_ms": 200},  # first, since a wait from before the first fault ignores a slow clock
    {"change": "freeze"},
    {"change": "skew", "rate": 0.5},
    {"change": "strobe", "period_ms": 50},
    {"change": "skew", "rate": 4},
    JUMP,
]
compiler, on_request = pytest.mark.compiler, pytest.mark.catalog


def start(one: Ensemble, folder: Path, build: str, command: str = "./app", clock: str = "monotonic") -> int:
    """`build` writes the program to $APP."""
    subprocess.run(["sh", "-ec", build], cwd=SOURCES, env={**os.environ, "APP": f"{folder}/app"}, check=True)
    one.sh("n1", f"rm -f {DIRECTORY}/app {DIRECTORY}/out")
    one.remotes["n1"].put(folder / "app", f"{DIRECTORY}/app", 0o755)
    return one.start("n1", "", argv=command.split(), cwd=DIRECTORY, clock=clock, stderr=f"{DIRECTORY}/out")


def output(one: Ensemble) -> list[str]:
    text = one.sh("n1", f"cat {DIRECTORY}/out; echo .")
    assert "WRONG" not in text
    return text.splitlines()[:-1]


def assert_waits(one: Ensemble, ways: set[str], rate: float = 1, lead_s: float = 0) -> None:
    """None of these ways hangs, no way spins, and the program sees the lead."""
    began, seen = time.time(), len(output(one))

    def counts() -> Counter[str]:
        return Counter(line.split()[0] for line in output(one)[seen:])

    wait_for(lambda: ways <= {way for way, count in counts().items() if count > 3}, "every way of waiting goes on")
    assert max(counts().values(), default=0) < 10 + 1.5 * max(1, rate) * (time.time() - began) / 0.02
    assert int(output(one)[-1].split()[1]) == pytest.approx(time.time() + lead_s, abs=600)


def all_ways(one: Ensemble) -> set[str]:
    def names() -> set[str]:
        return {line.split()[0] for line in output(one)[1:]}

    count = int(wait_for(lambda: output(one), "it starts")[0])
    wait_for(lambda: len(names()) == count, "it has waited in every way")
    return names()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("build", "command"),
    [
        pytest.param("cp waiter.py $APP", "python3 app", id="python"),
        pytest.param("cc -O2 -pthread waiter.c -o $APP", "./app", id="c", marks=compiler),
        pytest.param("cp Waiter.java $APP", "java --source 11 app", id="java", marks=pytest.mark.system),
        pytest.param("cc -no-pie -fno-plt -z now waiter.c -o $APP", "./app", id="c-bound-early", marks=on_request),
        pytest.param("musl-gcc waiter.c -o $APP", "./app", id="musl", marks=on_request),
        pytest.param("cp waiter.js $APP", "node app", id="node", marks=on_request),
        pytest.param("go build -o $APP waiter.go", "./app", id="go", marks=on_request),
        pytest.param("go build -buildmode=pie -o $APP waiter.go", "./app", id="go-pie", marks=on_request),
        pytest.param("go build -o $APP waiter.go cgo.go", "./app", id="cgo", marks=on_request),
    ],
)
def test_no_wait_hangs_spins_or_fails(one: Ensemble, tmp_path: Path, build: str, command: str) -> None:
    escaped = one.seen.named("n1", "wait-escaped")
    start(one, tmp_path, build, command)
    ways = all_ways(one)
    for change in CHANGES:
        assert one.ask("n1", "clock", fault="f1", **change)["backend"] == "vdso"
        going = set() if change["change"] == "freeze" else ways
        assert_waits(one, going, change.get("rate", 1), change.get("offset_ms", 0) / 1000)
        one.ask("n1", "undo", fault="f1")
        # As on a real machine, a thread that read the wall clock just before it went back by an hour waits that long.
        assert_waits(one, {way for way in ways if change != JUMP or not way.endswith("wall")})
    assert one.seen.named("n1", "wait-escaped") == escaped


@compiler
def test_no_wait_spins_under_a_wall_clock_that_is_behind(one: Ensemble, tmp_path: Path) -> None:
    start(one, tmp_path, "cc -pthread waiter.c -o $APP", clock="wall")
    ways = all_ways(one)
    one.ask("n1", "clock", fault="f1", change="jump", offset_ms=-3_600_000)
    assert_waits(one, {way for way in ways if not way.endswith("wall")}, lead_s=-3600)


@pytest.mark.parametrize("cc", [pytest.param("cc", marks=compiler), pytest.param("musl-gcc", marks=on_request)])
def test_a_static_program_is_left_out_and_untouched(one: Ensemble, tmp_path: Path, cc: str) -> None:
    start(one, tmp_path, f"{cc} -static -pthread waiter.c -o $APP")
    ways = all_ways(one)
    assert "app is statically linked" in one.refused("n1", "clock", fault="f1", **JUMP)
    assert wait_for(lambda: one.seen.named("n1", "unsupported"), "the run learns of it")[-1]["kind"] == "clock"
    assert_waits(one, ways)
    one.ask("n1", "kill", fault="f2")
    assert "app is statically linked" in one.refused("n1", "clock", fault="f3", **JUMP)


@compiler
def test_a_static_supervisor_is_no_obstacle(one: Ensemble, tmp_path: Path) -> None:
    pid = start(one, tmp_path, "cc -static direct.c -o $APP", "./app tail -f /dev/null")
    await_call(one, pid, 61)
    wait_for(lambda: one.sh("n1", "pgrep -x tail || true"), "its child runs")
    assert one.ask("n1", "clock", fault="f1", **JUMP)["lead_ms"] > 3_000_000


def await_call(one: Ensemble, pid: int, number: int) -> None:
    wait_for(lambda: one.sh("n1", f"cat /proc/{pid}/syscall").startswith(f"{number} "), f"it is in call {number}")


@compiler
def test_a_program_that_bypasses_its_c_library_is_left_out(one: Ensemble, tmp_path: Path) -> None:
    pid = start(one, tmp_path, "cc direct.c -o $APP")
    await_call(one, pid, 128)
    one.sh("n1", f"kill -USR1 {pid}")
    await_call(one, pid, 230)
    assert "directly to the kernel" in one.refused("n1", "clock", fault="f1", **JUMP)


@compiler
def test_a_wait_that_escapes_is_reported_even_after_the_fault(one: Ensemble, tmp_path: Path) -> None:
    pid = start(one, tmp_path, "cc direct.c -o $APP")
    await_call(one, pid, 128)
    one.ask("n1", "clock", fault="f1", **JUMP)
    one.ask("n1", "undo", fault="f1")
    one.sh("n1", f"kill -USR1 {pid}")
    assert wait_for(lambda: one.seen.named("n1", "wait-escaped"), "it is reported")[-1]["program"] == "app"


@pytest.mark.slow
def test_a_shell_script_is_left_out(one: Ensemble, tmp_path: Path) -> None:
    start(one, tmp_path, "echo 'while sleep 0.1; do date; done' > $APP", "sh app")
    wait_for(lambda: len(output(one)) > 21, "it has run for two seconds")
    assert "a shell script" in one.refused("n1", "clock", fault="f1", **JUMP)
