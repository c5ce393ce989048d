"""What each place of the night should end as.  This table was written before a night ran; the driver compares.

A place has good runs first.  In the storm of its second or third run it breaks.  `during` is what that run should end
as.  `after` is what each run should end as that begins while the place is broken.  Then the place is mended, if it can
be, and every later run should be valid.  A place may also be broken before the campaign begins: then the campaign is
refused with 254, and `refused` is what it should say.

Every night with a broken place in it should be unknown (2), unless each run that broke was repeated and then valid.
The night whose places are all well should be valid (0).
No run at all should be invalid: nothing here is the servers' fault.
"""

from __future__ import annotations

import os
import re
import signal
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.night.lab_place import LabPlace

LEASE_S = 6.0


@dataclass(frozen=True)
class Ended:
    """How a run should end."""

    code: int
    word: str
    harness: bool = False
    """Whether it counts as failed in the harness."""
    why: str = ""
    """A pattern that the reason has to match, where the campaign gives one."""


VALID = Ended(0, "valid")
UNKNOWN = Ended(2, "unknown")


@dataclass(frozen=True)
class Hit:
    """The run that is under way when a place breaks: where it is kept, and the process that carries it out."""

    folder: Path
    pid: int


@dataclass(frozen=True)
class Way:
    """A way of failing."""

    name: str
    what: str
    breaks: Callable[[LabPlace, Hit], None] | None
    during: Ended = VALID
    after: Ended | None = None
    """None: what breaks is one run, and nothing stays broken."""
    mends: Callable[[LabPlace], None] | None = None
    prepares: Callable[[LabPlace], None] | None = None
    refused: str = ""
    """A pattern of what the campaign says if it is broken before the night; empty: that cannot be."""
    between: bool = False
    """It breaks when the run is over."""
    at_once: bool = False
    """It breaks while its first run checks the hosts: the place gives no run at all."""


def refusal(why: str) -> Ended:
    return Ended(254, "unknown", harness=True, why=why)


def stop_controller(place: LabPlace, hit: Hit) -> None:
    """For one and a half leases, so that the injectors undo every fault meanwhile."""
    os.kill(hit.pid, signal.SIGSTOP)
    time.sleep(1.5 * LEASE_S)
    os.kill(hit.pid, signal.SIGCONT)


def pause_host(place: LabPlace, hit: Hit) -> None:
    """For less than a lease: nobody loses the host."""
    place.freeze()
    time.sleep(LEASE_S / 2)
    place.thaw()


WAYS = (
    Way("healthy", "nothing fails", None),
    Way(
        "shut", "sshd ended and its port closed",
        lambda place, hit: place.close_port(), UNKNOWN, refusal("refused"),
        LabPlace.open_port, refused="shut2: .*refused",
    ),
    Way(
        "firewalled", "a firewall rejects the servers' ports from the next run on",
        lambda place, hit: between(place.reject, hit), VALID, refusal("cannot reach firewalled2"),
        LabPlace.accept, refused="cannot reach firewalled2", between=True,
    ),
    Way(
        "cutoff", "a firewall rejects the servers' ports from the storm of a run on",
        lambda place, hit: place.reject(), UNKNOWN, refusal("cannot reach cutoff2"),
        LabPlace.accept, refused="cannot reach cutoff2",
    ),
    Way(
        "wrongkey", "the host key is replaced; the connection that is up stays up",
        lambda place, hit: place.replace_key(), VALID, refusal("wrongkey2: .*key"),
        LabPlace.restore_key, refused="wrongkey2: .*key",
    ),
    Way(
        "vanished", "a host is removed, for good",
        lambda place, hit: place.remove_host(), UNKNOWN, refusal("vanished2"), refused="vanished2",
    ),
    Way(
        "full", "a small disk of a host is full",
        lambda place, hit: place.fill_disk(), UNKNOWN, refusal(r"full2: \d+ MB of disk are free"),
        LabPlace.empty_disk, LabPlace.small_disk, refused=r"full2: \d+ MB of disk are free",
    ),
    Way(
        "frozen", "every process of a host is stopped, until a run was refused",
        lambda place, hit: place.freeze(), UNKNOWN, refusal("frozen2"), LabPlace.thaw, refused="frozen2",
    ),
    Way("paused", "every process of a host is stopped for half a lease", pause_host, VALID),
    Way("stalled", "the controller of a run is stopped for one and a half leases", stop_controller, UNKNOWN),
    Way(
        "injector", "the injector of a host is killed",
        lambda place, hit: place.kill_injectors(hit.folder), UNKNOWN,
    ),
    Way(
        "injectors", "the injectors of all hosts are killed",
        lambda place, hit: place.kill_injectors(hit.folder, ("n1", "n2", "n3")), UNKNOWN,
    ),
    Way(
        "killed", "the controller of a run is killed",
        lambda place, hit: os.kill(hit.pid, signal.SIGKILL),
        Ended(-9, "unknown", harness=True, why="killed by SIGKILL"),
    ),
    Way(
        "lostatonce", "a host is removed while the first run begins, for good",
        lambda place, hit: place.remove_host(), refusal("lostatonce2"), refusal("lostatonce2"), at_once=True,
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
class SeenRun:
    """A run as the campaign's journal tells of it."""

    id: str
    place: str
    canary: bool
    pid: int = 0
    begun: float = 0.0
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
class Broken:
    """When a place broke, and was mended, in seconds since 1970; 0 is never."""

    at: float = 0.0
    by: float = 0.0
    """When breaking it was over."""
    mended_at: float = 0.0


def expected(way: Way, run: SeenRun, broken: Broken) -> Ended | None:
    """How this run should end; None: it began before the place was mended, and ended after: either way will do."""
    if not broken.at or (run.ended and run.ended < broken.at):
        return VALID
    if run.begun < broken.at:
        return way.during
    if way.after is None:
        return VALID
    if not broken.mended_at or run.ended < broken.mended_at:
        return way.after
    return VALID if run.begun > broken.mended_at else None


def deviations(way: Way, runs: Sequence[SeenRun], broken: Broken) -> list[str]:
    """What a place's runs ended as, and should not have."""
    found = []
    counted = [run for run in runs if run.word and run.word != "cut"]
    for run in counted:
        if run.canary:
            if run.word == "valid" and run.harness:
                found.append(f"{run.id}: a canary that failed in the harness is valid")
            continue
        should = expected(way, run, broken)
        if run.word == "invalid":
            found.append(f"{run.id}: invalid, though nobody is to blame: {run.why}")
        elif should is None:
            continue
        elif (run.code, run.word, run.harness) != (should.code, should.word, should.harness):
            found.append(f"{run.id}: {_said(run.code, run.word, run.harness)}: {run.why}; "
                         f"it should be {_said(should.code, should.word, should.harness)}")  # fmt: skip
        elif should.why and not re.search(should.why, run.why):
            found.append(f"{run.id}: its reason is {run.why!r}, and not {should.why!r}")
    if way.breaks is not None and not broken.at:
        found.append("it was not broken: no run was in its storm after a good one")
    if way.after is not None and not any(run.begun > broken.by for run in counted):
        found.append("no run began while it was broken")
    if way.mends is not None and not any(run.begun > broken.mended_at > 0 for run in counted):
        found.append("no run began after it was mended")
    return found


def _said(code: int, word: str, harness: bool) -> str:
    return f"exit code {code}, {word}{', failed in the harness' if harness else ''}"
