"""Runs on hosts that stall for a moment again and again, as under a busy hypervisor.  `make suite NAME=stalls` runs it.

    python -m tests.stalls [--runs N] [--labs N] [--hosts n1,n2] [CASE ...]

Stalls this short must neither hide a planted bug nor make a correct system invalid.  A stall stops the injector and the
server alike.  The command prints a table, and exits with 1 if any run has the wrong verdict.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from onethrone.checker.verdict import check
from onethrone.harness.hosts.provision.lab import Lab
from onethrone.nemesis.faults import FaultSpec
from onethrone.nemesis.schedule import Schedule

STALL_S, PERIOD_S = 0.17, 5.0
"""The length of a stall, and the seconds from the start of one to the start of the next."""
PROGRAMS = ("python", "java", "etcd")
"""How the names of the stalled programs begin.  sshd keeps running, so the controller keeps its connection."""
DEADLINE_S = 600

KILL = FaultSpec("f1", "kill", at_s=2.0, for_s=3.0, targets="leader")
PARTITION = FaultSpec("f2", "partition", at_s=12.0, targets="leader", shape="isolate")
SCHEDULE = Schedule(
    seed=1,
    servers=3,
    duration_s=44.0,
    warm_up_s=1.0,
    majority_at_s=12.5,
    full_recovery_at_s=32.0,
    faults=(KILL, PARTITION),
)
"""The partition lasts 20 s, about twice the longest deadline.  There is no pause, which the end of a stall would undo.
"""


class Case(NamedTuple):
    """The options of a run, and the guarantee that it has to violate; empty if it must violate none."""

    options: tuple[str, ...]
    violates: str = ""


CASES = {
    "leader-silence-ignored": Case(("--bug", "leader-silence-ignored"), "convergence"),
    "never-steps-down": Case(("--bug", "never-steps-down"), "stepping-down"),
    "onethrone": Case(()),
    "zookeeper": Case(
        ("--system", "zookeeper/tick_ms=500/init_limit=4/sync_limit=2/max_notification_interval_ms=1000")
    ),
    "etcd": Case(("--system", "etcd")),
}


class Row(NamedTuple):
    """How one run ended."""

    case: str
    stalls: int
    right: bool
    summary: str


def processes(host_pids: Iterable[int]) -> Iterator[int]:
    """The processes to stall on the lab hosts that these processes belong to."""
    networks = {os.readlink(f"/proc/{pid}/ns/net") for pid in host_pids}
    assert os.readlink("/proc/self/ns/net") not in networks, "a lab's host shares our network namespace"
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has ended, or is another user's
            if os.readlink(process / "ns/net") in networks and (process / "exe").readlink().name.startswith(PROGRAMS):
                yield int(process.name)


def send(pids: Iterable[int], number: signal.Signals) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def stall_until(done: threading.Event, host_pids: Sequence[int]) -> int:
    """Stalls the hosts once a period, and returns how often."""
    stalls = 0
    while not done.wait(PERIOD_S - STALL_S):
        pids = list(processes(host_pids))
        try:
            send(pids, signal.SIGSTOP)
            time.sleep(STALL_S)
        finally:
            send(pids, signal.SIGCONT)
        stalls += bool(pids)
    return stalls


def run(name: str, seed: int, hosts: Sequence[str], results: Path) -> Row:
    """One run of a case, in a lab of its own whose `hosts` stall."""
    case, done = CASES[name], threading.Event()
    with Lab.up(3) as lab, ThreadPoolExecutor(1) as stalling:
        command = [sys.executable, "-c", "from onethrone.harness.cli import main; main()", "run", "--quiet", "--json"]
        command += ["-F", str(lab.ssh_config), "--hosts", ",".join(lab.hosts), "--yes-i-own-these-hosts"]
        command += ["--schedule", str(results / "schedule.json"), "--seed", str(seed), *case.options]
        command += ["--results", str(results / f"{name}-{seed}")]
        stalls = stalling.submit(stall_until, done, [lab.pids[host] for host in hosts])
        try:
            process = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
        finally:
            done.set()
        count = stalls.result()
    if process.returncode not in (0, 1, 2):
        return Row(
            name, count, False, f"exit code {process.returncode}: {process.stderr.strip() or process.stdout.strip()}"
        )
    verdict = check(Path(json.loads(process.stdout)["run"]))
    right = case.violates in verdict.violated if case.violates else verdict.valid is not False
    return Row(name, count, right and count > 0, verdict.summary)


def main() -> int:
    parser = argparse.ArgumentParser(description="Run planted bugs and correct systems on hosts that stall.")
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"Any of {', '.join(CASES)}. Default: all.")
    parser.add_argument("--runs", type=int, default=3, help="Runs of each case. Default: 3.")
    parser.add_argument("--labs", type=int, default=2, help="Runs at the same time. Default: 2.")
    parser.add_argument("--hosts", default="n1", help="The hosts that stall, of n1,n2,n3. Default: n1.")
    parser.add_argument("--results", type=Path, default=Path("build/stalls"), help="Default: build/stalls.")
    options = parser.parse_args()
    hosts = options.hosts.split(",")
    if unknown := ({*options.cases} - {*CASES}) | ({*hosts} - {"n1", "n2", "n3"}):
        parser.error(f"no such case or host: {', '.join(sorted(unknown))}")
    options.results.mkdir(parents=True, exist_ok=True)
    SCHEDULE.save(options.results / "schedule.json")
    jobs = [(name, seed) for seed in range(1, options.runs + 1) for name in options.cases or CASES]
    wrong = 0
    print(f"{'case':24}{'stalls':8}{'answer':8}verdict")
    with ThreadPoolExecutor(options.labs) as pool:
        for row in pool.map(lambda job: run(job[0], job[1], hosts, options.results), jobs):
            wrong += not row.right
            print(f"{row.case:24}{row.stalls:<8}{'right' if row.right else 'WRONG':8}{row.summary}", flush=True)
    print(f"{len(jobs) - wrong} of {len(jobs)} answers are right.  The runs are in {options.results}.")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
