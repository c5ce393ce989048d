"""How soon hosts are healed after `kill -9` of the controller, in units of --heal-after.

Each host watches itself: a loop on it, begun before the kill, ends when its kernel holds no table of ours and none of
its processes is stopped, and says when that was.  Injectors hear from their controller twice a second, so healing
begins one unit after what was heard last; the rest is what healing takes.  Target: 1.2.
"""

from __future__ import annotations

import json
import signal
import statistics
import subprocess
import time
from pathlib import Path

import pytest

from onethrone.harness.hosts.provision.lab import Lab
from tests.support.lab_runs import onethrone_processes, start_run_with_faults, until

HEAL_AFTER_S = 5.0
ROUNDS = 3
RATIO_MAX = 1.2

WATCH = """
echo watching
while nft list tables | grep -q onethrone || ps -eo stat= | grep -q ^T; do sleep 0.02; done
python3 -c 'import time; print(time.monotonic())'
"""


@pytest.mark.benchmark
def test_hosts_are_healed_in_time_when_the_controller_is_killed(tmp_path: Path) -> None:
    took_s = []
    with Lab.up(3, tmp_path / "lab", ephemeral=False) as lab:
        for number in range(ROUNDS):
            controller = start_run_with_faults(lab, tmp_path / f"results{number}", HEAL_AFTER_S)
            watches = [
                subprocess.Popen(["ssh", "-F", lab.ssh_config, host, WATCH], stdout=subprocess.PIPE, text=True)
                for host in lab.hosts
            ]
            for watch in watches:  # they are up before the kill; until then the controller lives, and so do its faults
                assert watch.stdout is not None
                assert watch.stdout.readline() == "watching\n"
            controller.send_signal(signal.SIGKILL)
            killed = time.monotonic()
            controller.communicate(timeout=30)
            # A lab's hosts share this machine's monotonic clock.  A host without a fault is not counted.
            healed = [float(watch.communicate(timeout=60)[0]) for watch in watches]
            took_s += [at - killed for at in healed if at > killed]
            # An injector outlives its controller by two units, and refuses the next run's injector until it has ended.
            until(lambda: not any(onethrone_processes(lab, host) for host in lab.hosts), 60, "the injectors have ended")
    ratios = [s / HEAL_AFTER_S for s in took_s]
    print(
        json.dumps(
            {
                "benchmark": "heal_after",
                "heal_after_s": HEAL_AFTER_S,
                "hosts": len(ratios),
                "ratios": {"median": round(statistics.median(ratios), 2), "max": round(max(ratios), 2)},
            }
        )
    )
    assert max(ratios) <= RATIO_MAX
