"""Valid inputs that commands save and read again: a measurement, a bisection, a campaign."""

from __future__ import annotations

import shutil
from pathlib import Path

import msgspec

from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.plan.schema import Plan
from onethrone.harness.runs.series.runner import Series
from onethrone.harness.simulator.run import simulate
from onethrone.harness.util.terminal.progress import Progress
from onethrone.plugins.bisect.bisection import BisectedRelease, Bisection, ReleaseRun
from onethrone.plugins.failover_times import schedules
from onethrone.plugins.failover_times.measurement import FailoverPlan, MeasuredSystem, Measurement

RELEASES = ("0.3.11", "0.3.12", "0.3.13")
MEASURED = "runs/1-onethrone/20260101T000000Z"
"""The only run of the measurement."""

_PLAN = Plan(name="1-onethrone", hosts=HostsPlan(make="lab:3"))


def prepare(folder: Path, run: Path, campaign: Path) -> None:
    """Makes them in `folder`, from the folders of a run and of a campaign."""
    _measurement(folder / "failover")
    _bisection(folder / "bisect", run)
    for name in ("campaign.jsonl", "campaign.toml"):
        (folder / "nightly" / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(campaign / name, folder / "nightly" / name)


def _measurement(folder: Path) -> None:
    run = folder / MEASURED
    run.mkdir(parents=True)
    simulate(1, servers=3, schedule=schedules.run_of(_PLAN, {"kill": 2}, 1)[1], save_to=run)
    for host in run.glob("n?"):
        shutil.rmtree(host)
    plan = FailoverPlan((MeasuredSystem("onethrone", _PLAN),), ("kill",), 2, "today")
    with Series(folder, "measurement", Progress(quiet=True)) as series:
        Measurement(series, plan, Progress(quiet=True))


def _bisection(folder: Path, run: Path) -> None:
    folder.mkdir()
    shutil.copy(run / "schedule.json", folder)
    nemesis = msgspec.structs.replace(_PLAN.nemesis, schedule="schedule.json")
    (folder / "plan.toml").write_text(_PLAN.replace(system="pysyncobj", nemesis=nemesis).to_toml())
    bisection = Bisection(
        onethrone="0.2.0",
        started="today",
        source="run",
        system="pysyncobj",
        guarantee="unique-leader",
        hosts="lab:3",
        runs_per_release=1,
        releases=[
            BisectedRelease(
                name, [ReleaseRun("violated" if name == RELEASES[0] else "held", f"runs/{name}", "Checked")]
            )
            for name in RELEASES
        ],
    )
    (folder / "bisect.json").write_bytes(msgspec.json.encode(bisection))
