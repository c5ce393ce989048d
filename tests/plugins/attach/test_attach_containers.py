"""Faults on a ZooKeeper ensemble of somebody else's in containers of podman, which is then exactly as it was before.

The hosts are those of `existing_containers.sh`, with rules of their owner's.  `make suite NAME=attach` runs this file.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from onethrone.checker.history import read
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.harness.workloads.zookeeper import ZooKeeperClient
from tests.plugins.attach.attached_zookeeper import HOSTS, changes, plan, run, serves, verdict
from tests.support.existing_hosts import PODMAN, existing_hosts
from tests.support.injectors import wait_for

pytestmark = [
    pytest.mark.lab,
    pytest.mark.attach,
    pytest.mark.system,
    pytest.mark.containers,
    pytest.mark.timeout(1500),
]

THEIRS = """
nft add table inet theirs
nft 'add chain inet theirs input { type filter hook input priority 0; policy accept; }'
nft add rule inet theirs input ip saddr 192.0.2.1 drop
echo mine > /root/notes && chmod 640 /root/notes && chown zookeeper /root/notes
"""
LOOK = r"""
echo '# rules';      nft --stateless list ruleset; tc qdisc show
echo '# containers'; podman ps --all --quiet
                     podman inspect zk --format '{{.State.Status}} {{json .Config}} {{json .HostConfig}}'
echo '# processes';  ps --deselect --sid $(ps -o sid= -p $$) -o user=,args= | grep -v sshd: | sort
echo '# files';      find /etc/containers /root /srv /var/lib /dev/shm /tmp \
                         \( -path /var/lib/containers -o -name version-2 \) -prune -o \
                         -type d -printf '%p %u %g %m\n' -o -printf '%p %u %g %m %s %T@\n' | sort
"""


def snapshot(config: Path) -> dict[str, list[str]]:
    """All that a host's owner would miss, by host; and what the ensemble stores."""
    result = {}
    for host in HOSTS:
        with Remote(host, config) as remote:
            result[host] = remote.run(LOOK, deadline_s=60).text.splitlines()
            with ZooKeeperClient.connect(remote.forward("127.0.0.1", 2181), 10.0) as client:
                client.sync("/")
                result[f"{host}: /theirs"] = [client.get_data("/theirs").decode()]
    return result


@pytest.fixture(scope="module")
def config(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The way to the hosts, with the ensemble at work."""
    with existing_hosts(tmp_path_factory.mktemp("attach") / "hosts", script=PODMAN) as config:
        for host in HOSTS:
            with Remote(host, config) as remote:
                remote.run(["sh", "-ec", THEIRS])
        wait_for(lambda: serves(config), "the ensemble has a leader", 300)
        with Remote("n1", config) as remote, ZooKeeperClient.connect(remote.forward("127.0.0.1", 2181), 10.0) as client:
            client.create("/theirs", b"precious")
        yield config


def test_a_run_of_a_minute_leaves_containers_as_they_were(config: Path, tmp_path: Path) -> None:
    before = snapshot(config)
    result = verdict(run(plan(config, tmp_path, 'container = "zk"'), "--json"))
    wait_for(lambda: serves(config), "the ensemble has a leader", 120)
    assert changes(before, snapshot(config)) == []
    assert sum(result["counts"]["faults_verified"].values()) >= 10
    history = list(read(Path(result["run"])))
    killed = {op.process: op.index for op in history if op.f == "stopped" and op.value["how"] == "signal"}
    assert killed, "no server was killed"
    # The log of a container is followed through its restarts.
    output = {op.process for op in history if op.f == "state" and op.index > killed.get(str(op.process), op.index)}
    assert output & set(killed)
