"""What each worker of the campaign should end as.  This table was written before a campaign ran; the driver compares.

A worker has good runs first.  In the fault phase of its second or third run it breaks.  `during` is what that run
should end as.  `after` is how each run should end that starts while the worker is broken.  Then the worker is repaired,
if it can be, and every later run should be valid.  A worker may also be broken before the campaign begins: then the
campaign is refused with 254, and `refused` is what it should say.

Every campaign with a broken worker in it should be inconclusive (2), unless each run that broke was repeated and then
passed, and few did. The campaign whose workers are all healthy should pass (0). No run at all should be invalid:
nothing here is the servers' fault.
"""

from __future__ import annotations

import os
import re
import signal
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.failing_workers.lab_worker import LabWorker

HEAL_AFTER_S = 6.0
HOST_CHECK_S = 5.0
"""How long after its start a run may still be checking its hosts."""


@dataclass(frozen=True)
class Ending:
    """How a run should end."""

    code: int
    word: str
    harness: bool = False
    """Whether it counts as failed in the harness."""
    why: str = ""
    """A pattern that the reason has to match, where the campaign gives one."""
    may_leave_faults: bool = False
    """Whether the run may exit with 255 instead, because it could not undo a fault on a host that does not answer."""

    def allows(self, code: int, why: str) -> bool:
        """Returns True if the run may exit with this code, for this reason."""
        return code == self.code or (self.may_leave_faults and code == 255 and "STILL BROKEN" in why)


PASSED = Ending(0, "passed")
LOST = Ending(2, "inconclusive", harness=True)
UNREACHABLE = Ending(2, "inconclusive", harness=True, may_leave_faults=True)
SUSPENDED = Ending(130, "inconclusive", harness=True, why="suspended or paused")


@dataclass(frozen=True)
class Hit:
    """The run that is in progress when a worker breaks: where it is kept, and the process that carries it out."""

    folder: Path
    pid: int


@dataclass(frozen=True)
class FailureMode:
    """A way of failing."""

    name: str
    description: str
    breaks: Callable[[LabWorker, Hit], None] | None
    during: Ending = PASSED
    after: Ending | None = None
    """None: what breaks is one run, and nothing stays broken."""
    repairs: Callable[[LabWorker], None] | None = None
    prepares: Callable[[LabWorker], None] | None = None
    refused: str = ""
    """A pattern of what the campaign says if it is broken before the campaign; empty: that cannot be."""
    between: bool = False
    """It breaks when the run is over."""
    at_once: bool = False
    """It breaks while its first run checks the hosts: the worker gives no run at all."""


def refusal(why: str) -> Ending:
    return Ending(254, "inconclusive", harness=True, why=why)


def stop_controller(worker: LabWorker, hit: Hit) -> None:
    """Stop the controller until the injectors have undone every fault by themselves."""
    os.kill(hit.pid, signal.SIGSTOP)
    time.sleep(1.5 * HEAL_AFTER_S)
    os.kill(hit.pid, signal.SIGCONT)


def pause_host(worker: LabWorker, hit: Hit) -> None:
    """For less than `heal_after_s`: nobody loses the host."""
    worker.freeze()
    time.sleep(HEAL_AFTER_S / 2)
    worker.thaw()


MODES = (
    FailureMode("healthy", "nothing fails", None),
    FailureMode(
        "shut", "sshd ended and its port closed",
        lambda worker, hit: worker.close_port(), UNREACHABLE, refusal("refused"),
        LabWorker.open_port, refused="shut2: .*refused",
    ),
    FailureMode(
        "firewalled", "a firewall rejects the servers' ports from the next run on",
        lambda worker, hit: between(worker.reject, hit), PASSED, refusal("cannot reach firewalled2"),
        LabWorker.accept, refused="cannot reach firewalled2", between=True,
    ),
    FailureMode(
        "cutoff", "a firewall rejects the servers' ports from a run's fault phase on",
        lambda worker, hit: worker.reject(), LOST, refusal("cannot reach cutoff2"),
        LabWorker.accept, refused="cannot reach cutoff2",
    ),
    FailureMode(
        "wrongkey", "the host key is replaced; the connection that is up stays up",
        lambda worker, hit: worker.replace_key(), PASSED, refusal("wrongkey2: .*key"),
        LabWorker.restore_key, refused="wrongkey2: .*key",
    ),
    FailureMode(
        "vanished", "a host is removed permanently",
        lambda worker, hit: worker.remove_host(), UNREACHABLE, refusal("vanished2"), refused="vanished2",
    ),
    FailureMode(
        "full", "a small disk of a host is full",
        lambda worker, hit: worker.fill_disk(), LOST, refusal(r"full2: only \d+ MB of disk space is free"),
        LabWorker.empty_disk, LabWorker.small_disk, refused=r"full2: only \d+ MB of disk space is free",
    ),
    FailureMode(
        "frozen", "every process of a host is stopped, until a run was refused",
        lambda worker, hit: worker.freeze(), UNREACHABLE, refusal("frozen2"), LabWorker.thaw, refused="frozen2",
    ),
    FailureMode("paused", "every process of a host is stopped briefly", pause_host, PASSED),
    FailureMode("stalled", "the controller of a run is stopped until the hosts heal", stop_controller, SUSPENDED),
    FailureMode(
        "injector", "the injector of a host is killed",
        lambda worker, hit: worker.kill_injectors(hit.folder), LOST,
    ),
    FailureMode(
        "injectors", "the injectors of all hosts are killed",
        lambda worker, hit: worker.kill_injectors(hit.folder, ("n1", "n2", "n3")), LOST,
    ),
    FailureMode(
        "killed", "the controller of a run is killed",
        lambda worker, hit: os.kill(hit.pid, signal.SIGKILL),
        Ending(-9, "inconclusive", harness=True, why="killed by SIGKILL"),
    ),
    FailureMode(
        "lostatonce", "a host is removed while the first run begins, permanently",
        lambda worker, hit: worker.remove_host(), refusal("lostatonce2"), refusal("lostatonce2"), at_once=True,
    ),
)  # fmt: skip


def between(breaks: Callable[[], None], hit: Hit) -> None:
    """Breaks when the run is over, by which time the next one begins."""
    until = time.monotonic() + 120
    while Path(f"/proc/{hit.pid}").exists() and time.monotonic() < until:
        time.sleep(0.02)
    breaks()


# ---- comparing -------------------------------------------------------------------------------------------------------


@dataclass
class ObservedRun:
    """A run as the campaign's journal tells of it."""

    id: str
    worker: str
    canary: bool
    pid: int = 0
    started: float = 0.0
    ended: float = 0.0
    """Seconds since 1970; 0 is not yet."""
    code: int = 0
    word: str = ""
    """Empty until it is counted."""
    harness: bool = False
    why: str = ""
    repeats: str = ""
    """The id of the run that it repeats."""


@dataclass
class Outage:
    """When a worker broke, and was repaired, in seconds since 1970; 0 is never."""

    at: float = 0.0
    by: float = 0.0
    """When breaking it was over."""
    repaired_at: float = 0.0


def expected(mode: FailureMode, run: ObservedRun, broken: Outage) -> Ending | None:
    """How this run should end; None if the worker broke or was repaired just then, so either ending will do."""
    if not broken.at or (run.ended and run.ended < broken.at):
        return PASSED
    if run.started < broken.at:
        # The next run starts so soon after the last one that it may check its hosts before or after they break.
        return None if mode.between and run.started > broken.at - HOST_CHECK_S else mode.during
    if mode.after is None:
        return PASSED
    if not broken.repaired_at or run.ended < broken.repaired_at:
        return mode.after
    return PASSED if run.started > broken.repaired_at else None


def deviations(mode: FailureMode, runs: Sequence[ObservedRun], broken: Outage) -> list[str]:
    """What a worker's runs ended as, and should not have."""
    problems = []
    counted = [run for run in runs if run.word and run.word != "aborted"]
    for run in counted:
        if run.canary:
            if run.word == "passed" and run.harness:
                problems.append(f"{run.id}: a canary that failed in the harness has passed")
            continue
        goal = expected(mode, run, broken)
        if run.word == "failed":
            problems.append(f"{run.id}: invalid, though nobody is to blame: {run.why}")
        elif goal is None:
            continue
        elif not goal.allows(run.code, run.why) or (run.word, run.harness) != (goal.word, goal.harness):
            problems.append(f"{run.id}: {_describe(run.code, run.word, run.harness)}: {run.why}; "
                         f"it should be {_describe(goal.code, goal.word, goal.harness)}")  # fmt: skip
        elif goal.why and not re.search(goal.why, run.why):
            problems.append(f"{run.id}: its reason is {run.why!r}, and not {goal.why!r}")
    if mode.breaks is not None and not broken.at:
        problems.append("it was not broken: no run was in its fault phase after a good one")
    if mode.after is not None and not any(run.started > broken.by for run in counted):
        problems.append("no run began while it was broken")
    if mode.repairs is not None and not any(run.started > broken.repaired_at > 0 for run in counted):
        problems.append("no run began after it was repaired")
    return problems


def _describe(code: int, word: str, harness: bool) -> str:
    return f"exit code {code}, {word}{', failed in the harness' if harness else ''}"
