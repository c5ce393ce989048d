"""How soon hosts are healed after `kill -9` of the controller, in leases.

Each host watches itself: a loop on it, begun before the kill, ends when its kernel holds no table of ours and none of
its processes is stopped, and says when that was.  Injectors hear from their controller twice a second, so a lease is
over one lease after what was heard last; the rest is what healing takes.  Target: 1.2 leases.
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

LEASE_S = 5.0
ROUNDS = 3
LEASES_MAX = 1.2

WATCH = """
echo watching
while nft list tables | grep -q onethrone || ps -eo stat= | grep -q ^T; do sleep 0.02; done
python3 -c 'import time; print(time.monotonic())'
"""


@pytest.mark.benchmark
def test_hosts_are_healed_within_the_lease_of_a_controller_that_is_killed(tmp_path: Path) -> None:
    took_s = []
    with Lab.up(3, tmp_path / "lab", ephemeral=False) as lab:
        for number in range(ROUNDS):
            controller = start_run_with_faults(lab, tmp_path / f"results{number}", LEASE_S)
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
            # An injector outlives its controller by two leases, and refuses the next run's injector until it has ended.
            until(lambda: not any(onethrone_processes(lab, host) for host in lab.hosts), 60, "the injectors have ended")
    leases = [s / LEASE_S for s in took_s]
    print(
        json.dumps(
            {
                "benchmark": "lease",
                "lease_s": LEASE_S,
                "hosts": len(leases),
                "leases": {"median": round(statistics.median(leases), 2), "max": round(max(leases), 2)},
            }
        )
    )
    assert max(leases) <= LEASES_MAX
