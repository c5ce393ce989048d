"""Whether the default clients would notice a short failure, and what they cost beside the rate of 0.2 (`--rate 10`).

A window is 100 ms in which every group is `led` by the account of time, between the first write and the final reads.
Targets: 90 % of the windows hold an acknowledged write, and 50 % an answered read on each server while that is in the
healthy majority.  The whole machine, with the servers, uses at most one core over the time limit; that needs a quiet
machine.  The schedule is generated from faults that add no delay.
"""

from __future__ import annotations

import os
import subprocess
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

import pytest

from onethrone.checker.analysis import run_stats
from onethrone.checker.facts.conditions import certain_majority
from onethrone.checker.history import Op, read
from onethrone.checker.loading import load_readable
from onethrone.harness.results.groups import of_group
from tests.support.processes import ONETHRONE

pytestmark = [pytest.mark.benchmark, pytest.mark.timeout(900)]

WINDOW_NS = 100_000_000
HOSTS = ("n1", "n2", "n3")
SYSTEMS = {
    "onethrone": ([], 45),
    "etcd": ([], 45),
    "zookeeper": (["tick_ms=500", "init_limit=4", "sync_limit=2", "max_notification_interval_ms=1000"], 60),
    "nats": (["ping_interval_s=2"], 210),
}
"""The settings of each, and the time limit in seconds."""


class Figures(NamedTuple):
    writes: float
    reads: float
    """The shares of the windows; that of reads on the server with the fewest."""
    command_cpu_s: float
    machine_cpu_s: float
    report_kb: int
    history_kb: int

    def __str__(self) -> str:
        return (
            f"writes {self.writes:.0%}, reads {self.reads:.0%}; CPU {self.command_cpu_s:.1f} s of the command, "
            f"{self.machine_cpu_s:.0f} s of the machine; report {self.report_kb} kB, history {self.history_kb} kB"
        )


def led_windows(ops: list[Op], host: str | None) -> set[int]:
    """The windows throughout which the only group of this history is led, with `host` in its healthy majority."""
    table = load_readable(ops)
    led = run_stats.time_breakdown(table)["led"]
    if host is not None:
        led &= certain_majority(table).where(lambda one: one and not one.gray and host in one.hosts)
    return {window for since, until in led for window in range(since // WINDOW_NS + 1, until // WINDOW_NS)}


def shares(ops: list[Op]) -> tuple[float, float]:
    """The share of the windows with a write, and the least share of those with a read on one server."""
    groups = {op.value["group"]: op.value["members"] for op in ops if op.f == "group"}
    histories = [list(of_group(ops, group, members)) for group, members in groups.items()] or [ops]
    first, last = (next(op.time for op in ops if op.f == f) // WINDOW_NS for f in ("create", "read-all"))
    answered: dict[str | None, set[int]] = defaultdict(set)
    for op in ops:
        if op.type == "ok" and op.f in ("create", "read"):
            answered[op.server if op.f == "read" else None].add(op.time // WINDOW_NS)

    def share(host: str | None) -> float:
        windows = set(range(first, last)).intersection(*(led_windows(history, host) for history in histories))
        return len(answered[host] & windows) / len(windows)

    return share(None), min(map(share, HOSTS))


def cpu_s() -> tuple[float, float]:
    """The CPU time so far of this process's finished children, and of the machine."""
    user, nice, system = map(int, Path("/proc/stat").read_text().split()[1:4])
    times = os.times()
    return times.children_user + times.children_system, (user + nice + system) / os.sysconf("SC_CLK_TCK")


def measure(system: str, folder: Path, *options: str) -> Figures:
    settings, limit_s = SYSTEMS[system]
    command = [*ONETHRONE, "run", "--system", system, "--hosts", "lab:3", "--seed", "1", "--results", str(folder)]
    command += ["--time-limit", str(limit_s), "--faults", "kill,stop,pause,partition", *options]
    command += [f"--set={setting}" for setting in settings]
    before = cpu_s()
    finished = subprocess.run(command, check=False, capture_output=True, text=True)
    command_s, machine_s = (end - start for start, end in zip(before, cpu_s(), strict=True))
    assert finished.returncode in (0, 1, 2), finished.stderr
    history, report = folder / "latest" / "history.jsonl", folder / "latest" / "report.html"
    sizes_kb = report.stat().st_size // 1000, history.stat().st_size // 1000
    return Figures(*shares(list(read(history))), command_s, machine_s, *sizes_kb)


@pytest.mark.parametrize("system", SYSTEMS)
def test_most_windows_hold_a_write_and_a_read_on_each_server(system: str, tmp_path: Path) -> None:
    default, gentle = measure(system, tmp_path / "default"), measure(system, tmp_path / "gentle", "--rate", "10")
    print(f"\n{system}, load {os.getloadavg()[0]:.1f}\n  default:   {default}\n  --rate 10: {gentle}")
    assert default.writes >= 0.9
    assert default.reads >= 0.5
    assert default.machine_cpu_s <= SYSTEMS[system][1]
    assert default.report_kb <= 1.2 * gentle.report_kb
