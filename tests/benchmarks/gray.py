"""Which gray failures a system survives, as a table.

    make suite NAME=gray
    python -m tests.benchmarks.gray --system etcd/pre_vote=true

Each cell is one run on `lab:3`, which holds one fault for a little over one and a half times the system's deadline.  If
no guarantee is violated meanwhile, the cell has the longest time without an acknowledged write, and any later
violation.
"""

from __future__ import annotations

from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path
from typing import Any

import click

import onethrone
from onethrone.checker.history import read
from onethrone.harness.plan.schema import host_names, system_of
from onethrone.harness.runs.options import plan_of

SYSTEMS = (
    "onethrone",
    "etcd",
    "zookeeper/tick_ms=500/init_limit=4/sync_limit=2/max_notification_interval_ms=1000",
    "nats/ping_interval_s=2",
)

FAULTS: dict[str, dict[str, Any]] = {
    "the leader receives nothing": {"type": "partition", "targets": "leader", "shape": "deaf"},
    "the leader sends nothing": {"type": "partition", "targets": "leader", "shape": "mute"},
    "a follower receives nothing": {"type": "partition", "targets": "follower", "shape": "deaf"},
    "the leader's link to one follower is blocked": {"type": "partition", "targets": "leader", "shape": "link"},
    "the leader receives nothing on one port": {"type": "partition-port", "targets": "leader", "shape": "deaf"},
    "the leader's links flap": {"type": "flap", "targets": "leader", "cut_ms": 800, "whole_ms": 400},
    "a follower's links flap": {"type": "flap", "targets": "follower", "cut_ms": 3000, "whole_ms": 400},
    "the leader's links lose 40 %": {"type": "loss", "targets": "leader", "percent": 40},
    "the leader's links carry 1 kB/s": {"type": "slow", "targets": "leader", "bytes_per_s": 1000},
    "the leader's packets are held": {"type": "hold", "targets": "leader", "shape": "mute"},
    "the leader's clock is frozen": {"type": "clock", "targets": "leader", "change": "freeze"},
    "a follower's clock runs 4 times as fast": {"type": "clock", "targets": "follower", "change": "skew", "rate": 4},
    "the leader's disk is full": {"type": "disk-full", "targets": "leader"},
    "the leader's syncs take 500 ms": {"type": "disk-slow", "targets": "leader", "delay_ms": 500},
    "the leader's syncs hang": {"type": "disk-slow", "targets": "leader", "delay_ms": 600_000},
    "the leader's syncs fail": {"type": "disk-failing", "targets": "leader"},
    "the leader's links take 500 ms": {"type": "delay", "targets": "leader", "delay_ms": 500},
    "the leader's links corrupt 30 %": {"type": "corrupt", "targets": "leader", "percent": 30},
    "the leader gets 2 % of its time": {"type": "cpu-throttle", "targets": "leader", "percent": 2, "period_ms": 500},
}


def try_fault(system: str, fault: dict[str, Any], results: Path) -> str:
    """Runs one fault against a system, and returns its cell of the table."""
    with ExitStack() as resources:
        plan, _ = plan_of({"system": system, "hosts": "lab:3"}, resources, dry_run=True)
    profile, server = system_of(plan).profile(), system_of(plan).server(host_names(plan)[0])
    if fault["type"] in server.unsupported_faults:
        return "refused"
    deadline_s = next(spec.deadline_s for spec in profile.guarantees if spec.guarantee == "convergence")
    port = (
        {"port": next(port.number for port in profile.ports if port.peers)} if fault["type"] == "partition-port" else {}
    )
    run = onethrone.run(system, hosts="lab:3", schedule=[fault | port | {"for": 1.5 * deadline_s + 3}], results=results)
    click.echo(f"{run.folder}: {fault}: {run.summary}\n")
    ops = list(read(run.folder))
    start, stop = (op.time for op in ops if op.process == "nemesis" and op.type == "ok")
    writes = [op.time for op in ops if (op.f, op.type) == ("create", "ok") and start < op.time < stop]
    gap_s = max(later - earlier for earlier, later in pairwise([start, *writes, stop])) / 1e9
    violations = [*run.verdict.violations, *run.verdict.warnings]
    if during := sorted({violation.guarantee for violation in violations if violation.time <= stop}):
        return f"**no**: {', '.join(during)}"
    after = f"; then {', '.join(run.verdict.violated)}" if violations else "" if run.valid else "; unknown"
    return f"{gap_s:.1f} s{after}"


@click.command()
@click.option("--system", "systems", multiple=True, default=SYSTEMS)
@click.option("--results", type=Path, default=Path("build/gray"))
def main(systems: tuple[str, ...], results: Path) -> None:
    """Runs every gray fault against each system, and prints a table in Markdown."""
    rows = [[name, *(try_fault(system, fault, results) for system in systems)] for name, fault in FAULTS.items()]
    for row in [["fault", *systems], ["---"] * (len(systems) + 1), *rows]:
        click.echo(f"| {' | '.join(row)} |")


if __name__ == "__main__":
    main()
