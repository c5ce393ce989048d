"""Which gray faults a system survives: the table in docs/systems.md, "Gray faults".

    make gray
    python -m tests.benchmarks.gray --system etcd/pre_vote=true

One run on `lab:3` holds each fault for one and a half times the system's bound, and lets the cluster converge in
between.  A system *survives* a fault if no violation and no known limit names it.  Each cell also has the longest time
without an acknowledged write while the fault lasted.
"""

from __future__ import annotations

from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path
from typing import Any

import click

import onethrone
from onethrone.checker.history import read
from onethrone.checker.verdict import check
from onethrone.harness.plan.schema import Plan, host_names, system_of
from onethrone.harness.runs.options import plan_of

SYSTEMS = (
    "onethrone",
    "etcd",
    "zookeeper/tick_ms=500/init_limit=4/sync_limit=2/max_notification_interval_ms=1000",
    "nats/ping_interval_s=2",
)

FAULTS: dict[str, dict[str, Any]] = {
    "the leader receives nothing": {"kind": "partition", "targets": "leader", "shape": "deaf"},
    "the leader sends nothing": {"kind": "partition", "targets": "leader", "shape": "mute"},
    "a follower receives nothing": {"kind": "partition", "targets": "follower", "shape": "deaf"},
    "the leader's link to one follower is cut": {"kind": "partition", "targets": "leader", "shape": "link"},
    "the leader receives nothing on one port": {"kind": "cut-port", "targets": "leader", "shape": "deaf"},
    "the leader's links flap": {"kind": "flap", "targets": "leader", "cut_ms": 800, "whole_ms": 400},
    "a follower's links flap": {"kind": "flap", "targets": "follower", "cut_ms": 3000, "whole_ms": 400},
    "the leader's links lose 40 %": {"kind": "loss", "targets": "leader", "percent": 40},
    "the leader's links carry 1 kB/s": {"kind": "slow", "targets": "leader", "bytes_per_s": 1000},
    "the leader's packets are held": {"kind": "hold", "targets": "leader", "shape": "mute"},
    "the leader's clock is frozen": {"kind": "clock", "targets": "leader", "change": "freeze"},
    "a follower's clock runs 4 times as fast": {"kind": "clock", "targets": "follower", "change": "skew", "rate": 4},
    "the leader's disk is full": {"kind": "disk-full", "targets": "leader"},
}


def schedule_for(plan: Plan) -> list[dict[str, Any]]:
    """The faults that the plan's system can have.  Each is named after its place in `FAULTS`."""
    system = system_of(plan)
    profile, refused = system.profile(), system.server(host_names(plan)[0]).unsupported_faults
    bound_s = next(claim.bound_s for claim in profile.claims if claim.promise == "convergence")
    port = next(port.number for port in profile.ports if port.peers)
    return [
        {"id": f"g{n}", "for": 1.5 * bound_s + 3, **fault, **({"port": port} if fault["kind"] == "cut-port" else {})}
        for n, fault in enumerate(FAULTS.values())
        if fault["kind"] not in refused
    ]


def cells(folder: Path) -> list[str]:
    """What the run in this folder shows of each of `FAULTS`."""
    verdict, ops = check(folder), list(read(folder))
    writes = [op.time for op in ops if (op.f, op.type) == ("create", "ok")]
    row = []
    for name in (f"g{n}" for n in range(len(FAULTS))):
        steps = [op.time for op in ops if op.process == "nemesis" and op.type == "ok" and op.value["fault"] == name]
        if len(steps) != 2:
            row.append("-")
            continue
        times = [steps[0], *(time for time in writes if steps[0] < time < steps[1]), steps[1]]
        gap_s = max(later - earlier for earlier, later in pairwise(times)) / 1e9
        outages = [one for one in (*verdict.violations, *verdict.known_limits) if steps[0] <= one.time <= steps[1]]
        broken = sorted({outage.promise for outage in outages})
        row.append(f"**no** ({', '.join(broken)})" if broken else f"yes, {gap_s:.1f} s")
    return row


@click.command()
@click.option("--system", "systems", multiple=True, default=SYSTEMS)
@click.option("--results", type=Path, default=Path("build/gray"))
def main(systems: tuple[str, ...], results: Path) -> None:
    """Runs every gray fault against each system, and prints a table in Markdown."""
    columns = []
    for system in systems:
        with ExitStack() as resources:
            plan, _ = plan_of({"system": system, "hosts": "lab:3"}, resources, dry_run=True)
        run = onethrone.run(system, hosts="lab:3", schedule=schedule_for(plan), results=results)
        click.echo(f"{run.folder}: {run.summary}\n")
        columns.append(cells(run.folder))
    for row in [["fault", *systems], ["---"] * (len(systems) + 1), *zip(FAULTS, *columns, strict=True)]:
        click.echo(f"| {' | '.join(row)} |")


if __name__ == "__main__":
    main()
