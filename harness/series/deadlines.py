"""The deadline of each phase of a run on hosts.  Another process sees the phase in the run's history."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from onethrone.checker.facts.dns import allowance_ns
from onethrone.checker.schema import BOOT_S
from onethrone.checker.watch import PAST_DEADLINE, longest_wait_ns
from onethrone.harness.plan.options import START_S
from onethrone.harness.plan.schema import Plan
from onethrone.harness.results.run_op import run_of

BOOT_STEPS = 3
"""Starting in order, `init` and the first election each have the timeout of a boot."""
_OVERLAP = 256
_CHUNK = 1 << 20
_NEMESIS = b'"process":"nemesis"'
_BOOT = "starting the servers and electing the first leader"
_SCHEDULE = "running the schedule"


class RunDeadlines(NamedTuple):
    """The seconds that a run may take, beside those in `[time]` of its plan."""

    length_s: float
    """The planned length of its schedule."""
    hosts_s: float
    """To create, inspect and connect the hosts."""
    slack_s: float
    """Added to the planned length of each phase."""
    check_s: float
    end_s: float
    """From SIGTERM to SIGKILL."""


class PhaseTimer:
    """Calls `allow(seconds, step)` whenever the run enters a phase.

    Each step of the nemesis renews the deadline, since a slow cluster prolongs a schedule that waits for it.
    A fast run may wait as long as the user's own bounds allow, which its length does not reflect.
    """

    def __init__(self, plan: Plan, deadlines: RunDeadlines, allow: Callable[[float, str], None]) -> None:
        self._allow = allow
        self._offset = 0
        self._tail = b""
        self._deadline: tuple[float, str] | None = None
        self._slack_s = deadlines.slack_s
        self._knows_boot_timeout = False
        length_s, time = deadlines.length_s, plan.time
        phase = b'"f":"phase","value":{"phase":"%s"'
        if (
            plan.nemesis.max_down is not None
        ):  # faults wait for servers to rejoin: see `harness.runs.scheduling.nemesis_driver`
            length_s += length_s + time.request_s
        self._steps = [
            (b"", 2 * time.request_s + deadlines.slack_s, _BOOT),
            (phase % b"calm", length_s + deadlines.slack_s, _SCHEDULE),
            (phase % b"end", 2 * time.collect_s + deadlines.slack_s, "collecting the results"),
            (b'"f":"end","value":', deadlines.check_s, "checking the history"),
        ]
        allow(deadlines.hosts_s, "creating and connecting to the hosts")

    def read(self, history: Path) -> None:
        """Read what was added to the history since the last call.  The file need not exist yet."""
        self._allow_slow_boot(history)
        while self._steps:
            marker, seconds, step = self._steps[0]
            if not (self._seen(history, marker) if marker else history.exists()):
                return
            self._deadline = seconds + (_longest_hold_s(history) if step == _SCHEDULE else 0.0), step
            self._allow(*self._deadline)
            self._steps.pop(0)

    def _allow_slow_boot(self, history: Path) -> None:
        """Extend the deadline of the boot once.  Only the run knows its images, and so their health checks."""
        is_booting = self._deadline is not None and self._deadline[1] == _BOOT
        if not is_booting or self._knows_boot_timeout or (run := run_of(history)) is None:
            return
        self._knows_boot_timeout = True
        if (timeout_s := run.start_timeout_s or 0.0) > START_S:
            self._allow(BOOT_STEPS * timeout_s + self._slack_s, _BOOT)

    def _seen(self, history: Path, marker: bytes) -> bool:
        """Whether the marker was written since the last call.  The next call continues right after it."""
        try:
            with history.open("rb") as file:
                file.seek(self._offset)
                while True:
                    chunk = file.read(_CHUNK)
                    text = self._tail + chunk
                    if self._deadline is not None and _NEMESIS in chunk:
                        self._allow(*self._deadline)
                    position = text.find(marker)
                    if position >= 0:
                        self._offset += len(chunk) - (len(text) - position - len(marker))
                        self._tail = b""
                        return True
                    self._offset += len(chunk)
                    self._tail = text[-_OVERLAP:]
                    if not chunk:
                        return False
        except OSError:
            return False


def _longest_hold_s(history: Path) -> float:
    """How long a run may wait for slow restarts and after a wrong name, and a fast run after a missed bound."""
    if (run := run_of(history)) is None:
        return 0.0
    hold_s = allowance_ns(None, run.lookup_times) / 1e9
    hold_s += 2 * PAST_DEADLINE * max(0.0, run.boot_ns / 1e9 - BOOT_S)  # one restart in each recovery phase
    if run.fast_deadlines is None:
        return hold_s
    return (
        hold_s + longest_wait_ns(run) / 1e9 + (3 * PAST_DEADLINE * run.lease.failover_deadline_s if run.lease else 0.0)
    )
