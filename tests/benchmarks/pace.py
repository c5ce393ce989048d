"""Measures what one minute on hosts tests (elections, fault types and held faults), compared with an older version.

    make suite NAME=pace ARGS='--old /path/to/an/older/onethrone'
    python -m tests.benchmarks.pace --old 'COMMAND' --systems etcd --seeds 1

Both versions run the same systems and seeds in turn, so a change of the machine's load hits both.  All figures are read
from the histories in the same way.  An *election* is an epoch that had an established leader, the first included.  The
wall time is that of the whole command, from making the hosts to writing the report.  A *held* fault lasted until the
cluster had converged or the deadline had passed; permanent faults are not counted.
"""

from __future__ import annotations

import shlex
import statistics
import subprocess
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import click

from onethrone.checker.history import read
from tests.support.processes import ONETHRONE

VERDICTS = {0: "passed", 1: "failed", 2: "inconclusive"}


class Measurement(NamedTuple):
    """What one run tested."""

    verdict: str
    wall_s: float
    elections: int
    fault_types: int
    held: int


def measure(command: Sequence[str], options: Sequence[str]) -> Measurement:
    """Runs `onethrone run` with these options.  Raises ClickException if the run gets no verdict."""
    with tempfile.TemporaryDirectory(prefix="onethrone-pace-") as folder:
        argv, started = [*command, "run", *options, "--quiet", "--results", folder], time.monotonic()
        process = subprocess.run(argv, cwd=folder, capture_output=True, text=True, timeout=3600, check=False)
        wall_s = time.monotonic() - started
        if process.returncode not in VERDICTS:
            raise click.ClickException(f"{shlex.join(argv)} failed:\n{process.stdout}{process.stderr}")
        ops = list(read(Path(folder, "latest")))
    leaders = [op.value for op in ops if op.f == "state" and op.value.get("established")]
    steps = [op for op in ops if op.process == "nemesis" and op.type == "ok"]
    return Measurement(
        VERDICTS[process.returncode],
        wall_s,
        elections=len({(state.get("group"), state.get("epoch")) for state in leaders}),
        fault_types=len({op.f for op in steps if op.value["step"] == "start"}),
        held=sum("held" in op.value for op in steps),
    )


def elections_per_minute(runs: Sequence[Measurement]) -> float:
    return 60 * sum(run.elections for run in runs) / sum(run.wall_s for run in runs)


def summary(system: str, by_version: dict[str, list[Measurement]]) -> str:
    parts = [
        f"{version} {elections_per_minute(runs):.1f} elections a minute, "
        f"{statistics.fmean(run.fault_types for run in runs):.1f} fault types, "
        f"at least {min(run.held for run in runs)} held"
        for version, runs in by_version.items()
    ]
    if "old" in by_version:
        ratio = elections_per_minute(by_version["new"]) / elections_per_minute(by_version["old"])
        parts.append(f"{ratio:.2f} times as many elections")
    return f"{system}: {'; '.join(parts)}"


@click.command(help=__doc__)
@click.option("--old", metavar="COMMAND", help="The older `onethrone`, by its absolute path. Default: no comparison.")
@click.option("--systems", default="onethrone,zookeeper,etcd", show_default=True)
@click.option("--seeds", default="1,2,3", show_default=True)
@click.option("--hosts", default="lab:3", show_default=True)
@click.option("--time-limit", default="60", show_default=True)
def main(old: str | None, systems: str, seeds: str, hosts: str, time_limit: str) -> None:
    commands: dict[str, Sequence[str]] = {**({"old": shlex.split(old)} if old else {}), "new": ONETHRONE}
    summaries = []
    click.echo("| system | seed | version | verdict | wall time | elections | a minute | kinds | held |")
    click.echo("|---|---|---|---|---|---|---|---|---|")
    for system in systems.split(","):
        by_version: dict[str, list[Measurement]] = {version: [] for version in commands}
        for seed in seeds.split(","):
            options = ["--hosts", hosts, "--system", system, "--seed", seed, "--time-limit", time_limit]
            for version, command in commands.items():
                run = measure(command, options)
                by_version[version].append(run)
                click.echo(
                    f"| {system} | {seed} | {version} | {run.verdict} | {run.wall_s:.1f} s | {run.elections} "
                    f"| {elections_per_minute([run]):.1f} | {run.fault_types} | {run.held} |"
                )
        summaries.append(summary(system, by_version))
    click.echo("\n".join(["", *summaries]))


if __name__ == "__main__":
    main()
