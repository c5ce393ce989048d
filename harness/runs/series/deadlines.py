"""Deadlines for the phases of a run on hosts. The parent process learns the current phase from the run's history."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from onethrone.checker.facts.dns import allowance_ns
from onethrone.checker.live.recovery_conditions import delays_of
from onethrone.checker.live.watch import PAST_DEADLINE, longest_wait_ns
from onethrone.checker.model.schema import BOOT_S
from onethrone.harness.plan.options import START_S
from onethrone.harness.plan.schema import Plan
from onethrone.harness.results.run_op import run_of

BOOT_STEPS = 3
"""The steps of a boot, each with its own timeout: starting the servers, `init`, and the first election."""
_OVERLAP = 256
"""Bytes that are kept from the previous chunk of the history, since a marker may span two chunks."""
_CHUNK = 1 << 20
_NEMESIS = b'"process":"nemesis"'
_BOOT = "starting the servers and electing the first leader"
_SCHEDULE = "running the schedule"


class RunDeadlines(NamedTuple):
    """The time limits of a run in seconds, in addition to the timeouts in the `[time]` table of its plan."""

    length_s: float
    """The planned length of the run's schedule."""
    hosts_s: float
    """The time allowed for creating, inspecting and connecting to the hosts."""
    slack_s: float
    """Added to the planned length of each phase."""
    check_s: float
    """The time allowed for checking the history."""
    end_s: float
    """The time between SIGTERM and SIGKILL when the run is stopped."""


class PhaseTimer:
    """Follows a run's history, and calls `allow(seconds, step)` to set a new deadline whenever a phase begins.

    Each step of the nemesis renews the deadline, because a schedule that waits for a slow cluster takes longer than
    planned. The deadline also leaves time for the longest wait that a stuck cluster can cause.
    """

    def __init__(self, plan: Plan, deadlines: RunDeadlines, allow: Callable[[float, str], None]) -> None:
        self.has_booted = False
        """Whether the history has shown the beginning of the schedule."""
        self._allow = allow
        self._offset = 0
        self._tail = b""
        self._deadline: tuple[float, str] | None = None
        self._slack_s = deadlines.slack_s
        self._knows_boot_timeout = False
        length_s, time = deadlines.length_s, plan.time
        phase = b'"f":"phase","value":{"phase":"%s"'
        if plan.nemesis.max_down is not None:
            # Faults then wait for servers to rejoin: see `harness.runs.scheduling.nemesis_driver`.
            length_s += length_s + time.request_s
        self._steps = [
            (b"", 2 * time.request_s + deadlines.slack_s, _BOOT),
            (phase % b"calm", length_s + deadlines.slack_s, _SCHEDULE),
            (phase % b"end", 2 * time.collect_s + deadlines.slack_s, "collecting the results"),
            (b'"f":"end","value":', deadlines.check_s, "checking the history"),
        ]
        allow(deadlines.hosts_s, "creating and connecting to the hosts")

    def read(self, history: Path) -> None:
        """Reads the new part of the history and updates the deadline. The file does not have to exist yet."""
        self._allow_slow_boot(history)
        while self._steps:
            marker, seconds, step = self._steps[0]
            has_begun = self._seen(history, marker) if marker else history.exists()
            if not has_begun:
                return
            self._deadline = seconds + (_extra_wait_s(history) if step == _SCHEDULE else 0.0), step
            self._allow(*self._deadline)
            self._steps.pop(0)
            self.has_booted |= step == _SCHEDULE

    def _allow_slow_boot(self, history: Path) -> None:
        """Extends the boot deadline, once, if the history records an unusually long start timeout.

        That timeout depends on the health checks of container images, which only the run itself knows.
        """
        is_booting = self._deadline is not None and self._deadline[1] == _BOOT
        if not is_booting or self._knows_boot_timeout or (run := run_of(history)) is None:
            return
        self._knows_boot_timeout = True
        if (timeout_s := run.start_timeout_s or 0.0) > START_S:
            self._allow(BOOT_STEPS * timeout_s + self._slack_s, _BOOT)

    def _seen(self, history: Path, marker: bytes) -> bool:
        """Returns True if the unread part of the history contains `marker`. The next call continues after it.

        Also renews the current deadline whenever it reads an op of the nemesis.
        """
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


def _extra_wait_s(history: Path) -> float:
    """Returns the extra seconds that a run's schedule may spend waiting for the cluster.

    This covers slow restarts, recovery from DNS faults, plug-ins, and the wait that proves a missed deadline. That
    wait can be much longer than the schedule of a short run, or of a run with shortened timeouts.
    """
    if (run := run_of(history)) is None:
        return 0.0
    hold_s = allowance_ns(None, run.lookup_times) / 1e9
    hold_s += 2 * PAST_DEADLINE * max(0.0, run.boot_ns / 1e9 - BOOT_S)  # one restart in each recovery phase
    return hold_s + (longest_wait_ns(run) + delays_of(run).extra_wait_ns) / 1e9
