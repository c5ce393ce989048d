"""Limits on real hosts, with toy servers that the runs attach to: n3 leads, and each is slow to get ready."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from onethrone.checker.history import read
from onethrone.harness.hosts import STATE_DIRECTORY
from onethrone.harness.hosts.injector_archive import injector_archive
from onethrone.harness.hosts.leftovers import clean
from onethrone.harness.hosts.provision.lab import Lab
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.plan.options import NemesisPlan
from onethrone.harness.plan.schema import Plan
from onethrone.harness.runs.outcome import RunOutcome
from onethrone.harness.runs.run import execute
from onethrone.harness.util.terminal.progress import Progress
from onethrone.nemesis.faults import FaultSpec
from onethrone.nemesis.schedule import Schedule
from onethrone.plugins.attach.plan import AttachPlan
from tests.support.injectors import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.slow]

# It repeats itself all the time, so a line comes while the run is still attaching.
TOY = """
cat > /run/toy.py <<'END'
import os, socket, time
open("/run/toy.pid", "w").write(str(os.getpid()))
for line in range(100_000):
    print("leader is n3 in epoch 1", flush=True)
    if line == 25:
        listener = socket.create_server(("", 7001))
    time.sleep(0.02)
END
"""
START = "setsid python3 /run/toy.py >> /run/toy.log 2>&1 &"
LISTENS = "grep -q ':1B59 0*:0000 0A' /proc/net/tcp"
SYSTEM = rf"""
start = "false"   # never runs, since the runs attach
ready = "{LISTENS}"
ports = [7001]
detect_s = 0.1
patterns.leads = 'leader is {{id}} in epoch (?P<epoch>\d+)'
patterns.follows = 'leader is (?P<leader>\w+) in epoch (?P<epoch>\d+)'
guarantees.unique-leader = "always"
"""
KILLS = Schedule(
    seed=1,
    servers=3,
    duration_s=0.5,
    warm_up_s=0.0,
    majority_at_s=0.5,
    full_recovery_at_s=0.5,
    faults=tuple(FaultSpec(f"f{n}", "kill", n / 10, 0.05, "oldest") for n in (1, 2)),
)


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with Lab.up(3) as lab:
        for host in lab.hosts:
            sh(lab, host, TOY + START)
        for host in lab.hosts:
            wait_until_ready(lab, host)
        yield lab


def sh(lab: Lab, host: str, command: str) -> bool:
    with Remote(host, lab.ssh_config) as remote:
        return remote.run(command, check=False).status == 0


def wait_until_ready(lab: Lab, host: str) -> None:
    wait_for(lambda: sh(lab, host, LISTENS), f"the server of {host} listens")


def kill_two(lab: Lab, folder: Path, start: str) -> RunOutcome:
    (folder / "toy.toml").write_text(SYSTEM)
    KILLS.save(folder / "kills.json")
    plan = Plan(
        name="toy",
        system=str(folder / "toy.toml"),
        hosts=HostsPlan(names=tuple(lab.hosts), ssh_config=str(lab.ssh_config)),
        nemesis=NemesisPlan(schedule=str(folder / "kills.json"), max_down=1),
    ).replace(attach=AttachPlan(pid_file="/run/toy.pid", log="/run/toy.log", start=start))
    return execute(plan, folder / "results", Progress(quiet=True))


def lives(outcome: RunOutcome) -> list[str]:
    return [f"{op.process} {op.f}" for op in read(outcome.folder.history) if op.f in ("started", "stopped")]


def test_an_attached_run_begins_and_kills_no_server_before_the_last_one_is_ready_again(
    lab: Lab, tmp_path: Path
) -> None:
    outcome = kill_two(lab, tmp_path, START)
    assert (outcome.failure, outcome.repair) == ("", "")
    assert lives(outcome)[:6] == ["n1 started", "n2 started", "n3 started", "n1 stopped", "n1 started", "n2 stopped"]
    wait_until_ready(lab, "n2")


def test_a_server_that_does_not_start_again_ends_the_faults_and_is_named_until_it_is_repaired(
    lab: Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("onethrone.nemesis.scheduler.UNDO_AGAIN_S", 0.01)
    outcome = kill_two(lab, tmp_path, "/run/no-such-command")
    assert lives(outcome)[3:] == ["n1 stopped"]
    assert outcome.exit_code == 255
    last_line = outcome.summary.splitlines()[-1]
    assert last_line.startswith("STILL BROKEN: n1: the server of /run/toy.pid is down")
    assert "/run/no-such-command" in last_line
    assert "onethrone heal --hosts n1,n2,n3" in last_line

    with Remote("n1", lab.ssh_config) as remote:
        assert "is down" in "".join(clean(remote, STATE_DIRECTORY)["stuck"].values())
        # The next run tries to start the server again, although its own injector has no code for that.
        remote.put(injector_archive(), "/run/plain.pyz")
        serve = f"python3 /run/plain.pyz serve --dir {STATE_DIRECTORY}/next/injector 2>&1"
        refusal = remote.run(serve, check=False).text
        assert "an earlier run left faults on this host: the server of /run/toy.pid is down" in refusal
        remote.run(START)
        wait_until_ready(lab, "n1")
        result = clean(remote, STATE_DIRECTORY)
    assert (len(result["gone"]), result["stuck"]) == (1, {})
