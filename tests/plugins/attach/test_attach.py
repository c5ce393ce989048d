"""Faults on a ZooKeeper ensemble of somebody else's, which systemd runs, and which is then exactly as it was before.

The hosts are those of `existing_hosts`, with rules and a queue of their owner's.
`make suite NAME=attach` runs this file.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from onethrone.checker.history import read
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.harness.workloads.zookeeper import ZooKeeperClient
from tests.plugins.attach.attached_zookeeper import HOSTS, changes, plan, run, serves, verdict
from tests.support.existing_hosts import existing_hosts
from tests.support.injectors import wait_for
from tests.support.processes import ONETHRONE

HEAL_AFTER_S = 20
"""Of the run whose controller is killed: so long its hosts wait for it."""

pytestmark = [pytest.mark.lab, pytest.mark.attach, pytest.mark.system, pytest.mark.timeout(1500)]

THEIRS = """
nft add table inet theirs
nft 'add chain inet theirs input { type filter hook input priority 0; policy accept; }'
nft add rule inet theirs input ip saddr 192.0.2.1 drop
tc qdisc add dev lo root tbf rate 1gbit burst 1mbit latency 50ms
mkdir -p /root/own && echo mine > /root/own/notes && chmod 640 /root/own/notes && chown zookeeper /root/own/notes
"""
LOOK = r"""
echo '# rules';     nft --stateless list ruleset; tc qdisc show
echo '# units';     systemctl list-units --all --plain --no-legend --type=service,socket,timer | cut -c1-60
                    systemctl list-unit-files --no-legend; systemctl is-system-running
                    systemctl show zookeeper --property=FragmentPath,DropInPaths,UnitFileState,SubState,Result
echo '# processes'; ps -eo ppid,user,args --no-headers | awk '$1 < 2' | sort
echo '# files';     find /etc /root /var/lib /var/spool /dev/shm /tmp /srv/zookeeper/myid -xdev -maxdepth 3 \
                        \( -type d -printf '%p %u %g %m\n' -o -printf '%p %u %g %m %s %T@ %l\n' \) | sort
echo '# data';      find /srv/zookeeper -printf '%y %u %g %m\n' | sort -u
"""


def snapshot(config: Path) -> dict[str, list[str]]:
    """All that a host's owner would miss, by host; and what the ensemble stores."""
    result = {}
    for host in HOSTS:
        with Remote(host, config) as remote:
            result[host] = remote.run(LOOK, deadline_s=60).text.splitlines()
            with ZooKeeperClient.connect(remote.forward("127.0.0.1", 2181), 10.0) as client:
                client.sync("/")
                result[f"{host}: /"] = sorted(client.get_children("/"))
                result[f"{host}: /theirs"] = [client.get_data("/theirs").decode()]
    return result


@pytest.fixture(scope="module")
def config(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The way to the hosts, with the ensemble at work."""
    with existing_hosts(tmp_path_factory.mktemp("attach") / "hosts") as config:
        for host in HOSTS:
            with Remote(host, config) as remote:
                remote.run(["sh", "-ec", THEIRS])
        wait_for(lambda: serves(config), "the ensemble has a leader", 300)
        with Remote("n1", config) as remote, ZooKeeperClient.connect(remote.forward("127.0.0.1", 2181), 10.0) as client:
            client.create("/theirs", b"precious")
        yield config


def test_a_run_of_a_minute_leaves_everything_as_it_was(config: Path, tmp_path: Path) -> None:
    before = snapshot(config)
    result = verdict(run(plan(config, tmp_path), "--json"))
    wait_for(lambda: serves(config), "the ensemble has a leader", 120)
    assert changes(before, snapshot(config)) == []
    assert sum(result["counts"]["faults_verified"].values()) >= 10
    history = list(read(Path(result["run"])))
    assert len({op.value["epoch"] for op in history if op.f == "state" and op.value["established"]}) >= 3
    killed = {op.process for op in history if op.f == "stopped" and op.value["how"] == "signal"}
    assert killed, "no server was killed"


def test_so_does_a_run_whose_controller_is_killed_in_the_middle(config: Path, tmp_path: Path) -> None:
    """The hosts undo the faults by themselves; the run's folder goes with `heal`."""
    before = snapshot(config)
    history = tmp_path / "results" / "current" / "history.jsonl"
    options = ("--plan", plan(config, tmp_path, heal_after_s=HEAL_AFTER_S), "--results", tmp_path / "results")
    controller = subprocess.Popen(
        [*ONETHRONE, "run", *options, "--faults", "kill,pause"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    )
    try:
        wait_for(lambda: history.exists() and b'"f":"kill"' in history.read_bytes().replace(b" ", b""), "a kill", 600)
    finally:
        controller.kill()
        controller.wait(60)
    heal = [*ONETHRONE, "heal", "-F", str(config), "--hosts", ",".join(HOSTS)]
    live = subprocess.run(heal, capture_output=True, text=True, timeout=120, check=False)
    if live.returncode:  # else the machine was so slow that the hosts had healed themselves
        assert live.returncode == 254
        assert "the run attached-" in live.stdout
    wait_for(lambda: serves(config), "every server is up again, by itself", 300)
    wait_for(
        lambda: subprocess.run(heal, capture_output=True, timeout=120, check=False).returncode == 0,
        "the injectors have gone",
        300,
    )
    subprocess.run([*heal, "--force"], check=True, timeout=120)  # the folder is young, and might be a run's that begins
    assert changes(before, snapshot(config)) == []


DESCRIBED = r"""
start = "false"
id = "{sid}"
ports = [3888]
detect_s = 1.5
[patterns]
leads = 'Have quorum of supporters.* last processed zxid: (?P<epoch>0x[0-9a-f]+)00000000'
follows = 'Peer state changed: following - broadcast'
no_leader = 'QuorumPeer@\d+\] - LOOKING'
[guarantees]
unique-leader = "always"
"""


def test_a_system_in_a_file_is_attached_by_the_end_of_its_log(config: Path, tmp_path: Path) -> None:
    (tmp_path / "keeper.toml").write_text(DESCRIBED)
    options = ("--json", "--time-limit", "40", "--faults", "partition,kill,pause")  # it declares no failover deadline
    result = verdict(run(plan(config, tmp_path, system="keeper.toml"), *options))
    assert sum(result["counts"]["faults_verified"].values()) >= 5
    wait_for(lambda: serves(config), "the ensemble has a leader", 120)


FLAPS = """
mkdir -p /run/systemd/system
cat > /run/systemd/system/flaps.service <<END
[Unit]
StartLimitIntervalSec=0
[Service]
ExecStart=/bin/sh -c "sleep 0.3; exit 1"
Restart=always
RestartSec=100ms
END
systemctl start flaps
"""


def test_a_unit_that_flaps_and_one_that_is_another_program_are_refused_in_a_sentence(
    config: Path, tmp_path: Path
) -> None:
    with Remote("n2", config) as remote:
        remote.run(["sh", "-ec", FLAPS])
    try:
        done = run(plan(config, tmp_path, 'unit = "flaps.service"'))
    finally:
        with Remote("n2", config) as remote:
            remote.run("systemctl stop flaps; rm /run/systemd/system/flaps.service; systemctl daemon-reload")
    assert done.returncode == 254
    assert "n1: systemd has no unit flaps.service" in done.stderr
    assert "n2: flaps.service " in done.stderr
    done = run(plan(config, tmp_path, 'unit = "ssh-here.service"'))
    assert done.returncode == 254
    assert "ssh-here.service is process" in done.stderr
    assert "which is not a ZooKeeper server" in done.stderr
