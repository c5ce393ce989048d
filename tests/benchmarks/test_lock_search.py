"""How many experiments a default campaign on a lock finishes, beside the probes of release 0.7.

Both test redsync 4.12.1 on Redis with a lease of 5 s, one after the other. The machine must be idle.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from onethrone.plugins.leases.campaign import SEARCH
from tests.benchmarks import last_release
from tests.recall import libraries

MINUTES = 5
RATIO_MIN, CPU_MAX_S = 10, 0.5


def start_campaign(command: Path, folder: Path) -> subprocess.Popen:
    system = libraries.BUILDS / "redsync" / "redsync.toml"
    options = ["--system", system, "--for", f"{MINUTES}m", "--seed", "1", "--results", folder, "--quiet"]
    return subprocess.Popen([command, "campaign", *options], stdout=subprocess.DEVNULL)


def systems_of(folder: Path) -> list[dict]:
    return json.loads((folder / "latest" / "summary.json").read_text())["by_system"]


def own_cpu_s(folder: Path) -> dict[tuple[str, str], float]:
    """Returns the CPU time so far of the process that starts the experiments, and of each running experiment.

    The keys are their pids and start times. The time of the lock service and the candidates is not included.
    """
    found = subprocess.run(["pgrep", "-f", f"{SEARCH} {folder}"], capture_output=True, text=True, check=False)
    times = {}
    for pid in found.stdout.split():
        try:
            fields = Path("/proc", pid, "stat").read_text().rpartition(")")[2].split()
        except OSError:  # an experiment has just ended
            continue
        user_ticks, system_ticks, started = int(fields[11]), int(fields[12]), fields[19]
        times[pid, started] = (user_ticks + system_ticks) / os.sysconf("SC_CLK_TCK")
    return times


@pytest.mark.benchmark
@pytest.mark.timeout(1800)
def test_a_campaign_finishes_ten_times_as_many_experiments_as_the_last_release_did_probes(tmp_path):
    libraries.build(libraries.HERE / "redsync", libraries.BUILDS / "redsync")
    start_campaign(last_release.command(), tmp_path / "old").wait()
    probes = sum(probe["reached"] for system in systems_of(tmp_path / "old") for probe in system["probes"].values())

    campaign, cpu_s = start_campaign(Path(sys.executable).with_name("onethrone"), tmp_path / "new"), {}
    while campaign.poll() is None:
        cpu_s |= own_cpu_s(tmp_path / "new")
        time.sleep(1)  # the period of the samples
    (counts,) = (system["experiments"] for system in systems_of(tmp_path / "new") if "experiments" in system)

    # Repeated attempts, and those that the campaign's end cut off, are charged to the experiments that finished.
    each_s = sum(cpu_s.values()) / counts["tested"]
    print(f"0.7: {probes} probes. Now: {counts['summary']}; {each_s:.2f} s of CPU time each")
    assert probes > 0
    assert counts["tested"] >= RATIO_MIN * probes
    assert 0 < each_s <= CPU_MAX_S
    assert counts["sweep_finished"] == counts["sweep_size"]
