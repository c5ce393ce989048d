"""How much a default campaign tests in an hour, and how soon it finds known bugs, beside an older version.

    make suite NAME=campaigns ARGS='--old /path/to/an/older/onethrone'
    python -m tests.benchmarks.campaigns --old 'COMMAND' --systems etcd --bugs '' --busy-loops 2

The versions take turns.  The wall time is that of the whole command, its checks and its report included.  A run that
was lost and repeated counts as a run, and as unknown.  A search for a bug ends at the first failure.
"""

from __future__ import annotations

import contextlib
import json
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import click

from onethrone.harness.campaign import journal
from onethrone.harness.campaign.jobs.outcome import size_of
from onethrone.harness.series.journal import lines
from tests.support.paths import ROOT
from tests.support.processes import ONETHRONE

SYSTEMS = "etcd,zookeeper,examples/leases/kubernetes-corrected.toml"
BUGS = "pysyncobj@0.3.14,nats@2.12.3"
OVERTIME_S = 1800


class CampaignStats(NamedTuple):
    """What one campaign did."""

    wall_s: float
    leaderships: int
    runs: int
    inconclusive: int
    failed: int
    found_s: float | None
    """When it counted its first failure."""
    rss_mb: float
    disk_mb: float

    def __str__(self) -> str:
        failure = "" if self.found_s is None else f", first failure after {self.found_s:.0f} s"
        return (
            f"{self.leaderships} leaderships in {self.wall_s:.0f} s ({self.an_hour:.0f} an hour); {self.runs} runs, "
            f"{self.inconclusive} unknown, {self.failed} invalid{failure}; controller {self.rss_mb:.0f} MB, "
            f"disk {self.disk_mb:.0f} MB"
        )

    @property
    def an_hour(self) -> float:
        return 3600 * self.leaderships / self.wall_s


def read(folder: Path, started: float, ended: float) -> CampaignStats:
    """The figures of a campaign of any version, whose command ran between these Unix times."""
    summary = json.loads((folder / "summary.json").read_bytes())
    passed, failed, inconclusive = (summary["runs"][word] for word in ("passed", "failed", "inconclusive"))
    inconclusive += summary["repeated"]
    found_s = next((at - started for at in _failure_times(folder)), None)
    leaderships = sum(system["epochs"] for system in summary["by_system"])
    runs, disk_mb = passed + inconclusive + failed, size_of(folder) / 1e6
    return CampaignStats(ended - started, leaderships, runs, inconclusive, failed, found_s, summary["rss_mb"], disk_mb)


def measure(
    command: Sequence[str], system: str, length_s: int, results: Path, seed: int | None = None
) -> CampaignStats | str:
    """Runs a campaign, with a seed only until its first failure.  Returns its error, if it refuses to start."""
    results = Path(tempfile.mkdtemp(prefix=f"{Path(system).stem}-", dir=results))
    argv = [*command, "campaign", "--system", system, "--for", f"{length_s}s", "--results", str(results)]
    argv += [] if seed is None else ["--seed", str(seed)]
    started, log = time.time(), results / "log"
    with log.open("wb") as out, subprocess.Popen(argv, cwd=ROOT, stdout=out, stderr=out) as process:
        while process.poll() is None and time.time() < started + length_s + OVERTIME_S:
            if seed is not None and _has_failed(results):
                break
            time.sleep(0.5)
        process.send_signal(signal.SIGINT)
    if process.returncode > 2:
        return log.read_text().strip()
    return read(results / "latest", started, time.time())


def _has_failed(results: Path) -> bool:
    folders = (file.parent for file in results.glob(f"*/2*/{journal.FILE}"))
    return any(_failure_times(folder) for folder in folders)


def _failure_times(folder: Path) -> list[float]:
    """When a campaign of any version counted its failures, as Unix times. Release 0.5 lists them under `runs`."""
    entries = map(json.loads, lines(folder / journal.FILE))
    return [each["at"] for each in entries if "failure" in each.get("outcome", {}) or each.get("runs", {}).get("new")]


@contextlib.contextmanager
def busy_loops(count: int) -> Iterator[None]:
    """Each has a session of its own, as another user's program would."""
    loops = [subprocess.Popen([sys.executable, "-c", "while 1: pass"], start_new_session=True) for _ in range(count)]
    try:
        yield
    finally:
        for loop in loops:
            loop.kill()
            loop.wait()


@click.command()
@click.option("--old", default="", help="The command of an older version.")
@click.option("--systems", default=SYSTEMS, help="Systems whose leaderships are counted.")
@click.option("--seconds", default=600, help="The length of their campaigns.")
@click.option("--bugs", default=BUGS, help="Releases with a known bug.")
@click.option("--seeds", default=3, help="Number of searches for each bug, of at most five minutes.")
@click.option("--busy-loops", "loops", default=0, help="Number of busy loops beside the campaigns.")
@click.option("--results", type=click.Path(path_type=Path), default=ROOT / "results" / "campaigns")
def main(old: str, systems: str, seconds: int, bugs: str, seeds: int, loops: int, results: Path) -> None:
    """Print a line for each campaign, and the ratio of the leaderships in an hour."""
    versions = ({"old": shlex.split(old)} if old else {}) | {"new": list(ONETHRONE)}
    results.mkdir(parents=True, exist_ok=True)
    with busy_loops(loops):
        for system in filter(None, systems.split(",")):
            rates = []
            for version, command in versions.items():
                stats = measure(command, system, seconds, results.resolve())
                rates += [stats.an_hour] if isinstance(stats, CampaignStats) else []
                click.echo(f"{system}, {version}: {stats}")
            if len(rates) == 2:
                click.echo(f"{system}: {rates[1] / rates[0]:.1f} times as many")
        for system in filter(None, bugs.split(",")):
            for seed in range(1000, 1000 * seeds + 1, 1000):
                for version, command in versions.items():
                    stats = measure(command, system, 300, results.resolve(), seed)
                    click.echo(f"{system}, seed {seed}, {version}: {stats}")


if __name__ == "__main__":
    main()
