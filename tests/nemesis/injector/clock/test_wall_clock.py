"""Faults of a host's own clock, and how it is put right.  The clock here is a stand-in: this machine's is never set."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from onethrone.nemesis.injector import capabilities, watchdog
from onethrone.nemesis.injector.clock import wall_clock
from onethrone.nemesis.injector.errors import Indeterminate, Refused
from onethrone.nemesis.injector.host import Host
from onethrone.nemesis.injector.operations import HostOperations

SECOND = 10**9
HOUR_MS = 3_600_000


class Machine:
    """A host whose clocks move when they are read, or when `passes` says so."""

    def __init__(self, folder: Path) -> None:
        self.now = 5_000 * SECOND
        self.ahead = 1_700_000_000 * SECOND
        self.refuses = ""
        self.due: list[tuple[int, Callable[[], None]]] = []
        self.watchdog_states: list[dict[str, Any]] = []
        self.notified: list[str] = []
        self.operations = HostOperations(Host(str(folder), self._notify, self._later, self.watchdog_states.append))

    def _notify(self, event: str, **_: Any) -> None:
        self.notified.append(event)

    def _later(self, delay_s: float, call: Callable[[], None]) -> None:
        self.due.append((self.now + round(delay_s * SECOND), call))

    def since_boot(self) -> int:
        self.now += 1_000
        return self.now

    def read(self) -> int:
        return self.now + self.ahead

    def set(self, wall_ns: int) -> None:
        if self.refuses:
            raise PermissionError(1, self.refuses)
        self.ahead = wall_ns - self.now

    def passes(self, seconds: float) -> None:
        end = self.now + round(seconds * SECOND)
        while self.due and min(at for at, _ in self.due) <= end:
            at, call = min(self.due, key=lambda due: due[0])
            self.due.remove((at, call))
            self.now = max(self.now, at)
            call()
        self.now = max(self.now, end)

    def ask(self, do: str, **fields: Any) -> dict[str, Any]:
        operation = self.operations.operation({"do": do, **fields})
        while True:
            try:
                self.passes(next(operation))
            except StopIteration as stop:
                verified: dict[str, Any] = stop.value
                return verified


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    new_machine = Machine(tmp_path)
    monkeypatch.setattr(wall_clock, "set_clock", new_machine.set)
    monkeypatch.setattr(wall_clock, "read_clock", new_machine.read)
    monkeypatch.setattr(wall_clock, "since_boot", new_machine.since_boot)
    monkeypatch.setattr(capabilities, "why_clock_is_shared", lambda: None)
    return new_machine


def off_ms(machine: Machine) -> float:
    return machine.ahead / 1e6 - 1_700_000_000_000


@pytest.mark.parametrize("offset_ms", [HOUR_MS, -HOUR_MS])
def test_a_clock_that_was_set_is_right_again_with_the_time_that_passed(machine: Machine, offset_ms: int) -> None:
    verified = machine.ask("host-clock", fault="f1", change="jump", offset_ms=offset_ms)
    assert verified["ahead_ms"] == pytest.approx(offset_ms, abs=1)
    assert verified["mode"] == "wall"  # so the checker still expects a leader without a quorum to step down
    assert off_ms(machine) == pytest.approx(offset_ms, abs=1)
    machine.passes(600)
    undone = machine.ask("undo", fault="f1")
    assert undone["ahead_before_ms"] == pytest.approx(offset_ms, abs=1)
    assert undone["ahead_ms"] == pytest.approx(0, abs=1)
    assert off_ms(machine) == pytest.approx(0, abs=1)
    assert machine.watchdog_states[-1]["host_clock"] is None


def test_a_clock_that_drifts_gains_with_the_time_until_the_fault_is_over(machine: Machine) -> None:
    verified = machine.ask("host-clock", fault="f1", change="drift", rate=1.1)
    assert verified["ahead_later_ms"] - verified["ahead_ms"] == pytest.approx(25, abs=1)
    machine.passes(10)
    assert off_ms(machine) == pytest.approx(1025, abs=10)
    machine.ask("undo", fault="f1")
    machine.passes(10)
    assert off_ms(machine) == pytest.approx(0, abs=1)
    assert machine.due == []


def test_what_another_fault_shifts_stays_shifted(machine: Machine) -> None:
    machine.ask("host-clock", fault="f1", change="jump", offset_ms=HOUR_MS)
    machine.ask("host-clock", fault="f2", change="jump", offset_ms=-60_000)
    machine.ask("undo", fault="f1")
    assert off_ms(machine) == pytest.approx(-60_000, abs=1)
    assert machine.ask("undo-all") == {"faults": ["f2"]}
    assert off_ms(machine) == pytest.approx(0, abs=1)


def test_whoever_heals_after_the_injector_puts_the_clock_right_once_or_twice(machine: Machine) -> None:
    machine.ask("host-clock", fault="f1", change="jump", offset_ms=HOUR_MS)
    machine.passes(30)
    state = {"host_clock": machine.watchdog_states[-1]["host_clock"]}
    for _ in range(2):
        watchdog.heal(state, 0.0)
        assert off_ms(machine) == pytest.approx(0, abs=1)


def test_the_watchdog_knows_the_right_time_before_the_clock_is_set(machine: Machine) -> None:
    """The injector may be killed between the two; to undo what was not done does no harm then."""
    machine.refuses = "Operation not permitted"
    with pytest.raises(Indeterminate, match="cannot set the host's clock: Operation not permitted"):
        machine.ask("host-clock", fault="f1", change="jump", offset_ms=HOUR_MS)
    assert machine.watchdog_states[0]["host_clock"]["lead"] == pytest.approx(1_700_000_000 * SECOND, abs=1e6)


def test_after_a_boot_the_clock_is_left_alone(machine: Machine) -> None:
    """CLOCK_BOOTTIME has restarted, and the kernel has the time from its hardware."""
    watchdog.heal({"host_clock": {"boot": "an earlier life", "lead": 0}}, 0.0)
    assert off_ms(machine) == 0


def test_an_undo_that_failed_is_done_when_it_is_asked_for_again(machine: Machine) -> None:
    machine.ask("host-clock", fault="f1", change="jump", offset_ms=HOUR_MS)
    machine.refuses = "Operation not permitted"
    with pytest.raises(Refused):
        machine.ask("undo", fault="f1")
    machine.refuses = ""
    machine.ask("undo", fault="f1")
    assert off_ms(machine) == pytest.approx(0, abs=1)


def test_a_clock_that_is_not_the_hosts_own_is_never_set(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(capabilities, "why_clock_is_shared", lambda: "chronyd would correct the clock meanwhile")
    with pytest.raises(Refused, match="chronyd"):
        machine.ask("host-clock", fault="f1", change="jump", offset_ms=HOUR_MS)
    assert off_ms(machine) == 0


def test_a_service_that_sets_the_clock_is_a_reason_to_leave_it_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(capabilities, "FIRST_NAMESPACES", {})
    service = shutil.copy("/bin/sleep", tmp_path / "systemd-timesyncd")
    with subprocess.Popen([service, "60"]) as running:
        try:
            reason = capabilities.why_clock_is_shared()
            assert reason is not None
            assert reason.startswith("systemd-timesyncd would correct the clock")
        finally:
            running.kill()


@pytest.mark.parametrize(
    "wrong",
    [{"change": "jump"}, {"change": "jump", "offset_ms": 1e9}, {"change": "drift", "rate": True}, {"change": "stop"}],
)
def test_a_shift_that_makes_no_sense_is_refused(machine: Machine, wrong: dict[str, Any]) -> None:
    with pytest.raises(Refused):
        machine.ask("host-clock", fault="f1", **wrong)
    assert off_ms(machine) == 0
