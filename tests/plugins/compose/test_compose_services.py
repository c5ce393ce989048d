"""A Compose file with a set-up service, health checks and an agent, from a registry on loopback."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from onethrone.checker.history import read
from onethrone.plugins.images import tools
from tests.support import images
from tests.support.lab_runs import assert_passed_unless_starved, latest_run
from tests.support.processes import wait_for_exit
from tests.support.sandbox import DEADLINE_S, NEEDS_ROOT, Sandbox, sandbox

pytestmark = [pytest.mark.lab, pytest.mark.compose, NEEDS_ROOT]

# Each member runs as `app`.  It can read its configuration only if the owner is the one that the job set, and write
# to /marks only if that is as in its own image.
MEMBER = """
  etcd{number}:
    image: {etcd}
    user: app
    entrypoint: [sh, -c, 'echo etcd{number} >> /marks/starts && set -a && . /config/etcd{number}.env && exec etcd']
    volumes: ["./config:/config:ro", "data{number}:/home/app", "marks:/marks"]
    restart: always
    depends_on:
      setup: {{condition: service_completed_successfully}}
"""
OTHERS = """
  setup:
    image: {busybox}
    command: [sh, /config/setup.sh]
    volumes: ["./config:/config", "marks:/marks"]
  agent:
    image: {etcd}
    command: [sh, -c, 'while sleep 1; do etcdctl --endpoints etcd1:2379 endpoint health; xargs < /marks/starts; done']
    volumes: ["marks:/marks:ro"]
    healthcheck: {{disable: true}}
    depends_on:
      etcd1: {{condition: service_healthy}}
volumes: {{data1: null, data2: null, data3: null, marks: null}}
"""
SETUP = """
for name in etcd1 etcd2 etcd3; do
    cat > /config/$name.env <<END
ETCD_NAME=$name
ETCD_DATA_DIR=/home/app/data
ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380
ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379
ETCD_ADVERTISE_CLIENT_URLS=http://$name:2379
ETCD_INITIAL_ADVERTISE_PEER_URLS=http://$name:2380
ETCD_INITIAL_CLUSTER=etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
END
done
chown app /config/*.env && chmod 600 /config/*.env && echo configured
"""
SCHEDULE = """
[[fault]]
type = "new-address"
targets = "n1"
for = "2s"

[[fault]]
type = "partition"
targets = "leader"
for = "5s"

[[fault]]
type = "wipe"
targets = "n2"
for = "1s"
"""


@pytest.fixture
def box() -> Iterator[Sandbox]:
    """The machine of a user without root.  It has no network, so it gets Compose from us."""
    with sandbox(ordinary=True) as machine:
        (folder := machine.home.parent / "bin").mkdir()
        machine.as_root(f"install {tools.command('docker-compose')[0]} {folder}")
        machine.become += ["env", f"PATH={folder}:/usr/bin:/bin"]
        yield machine


def test_etcd_that_a_job_configures_through_a_shared_folder_passes(box: Sandbox) -> None:
    (config := box.home / "config").mkdir()
    (config / "setup.sh").write_text(SETUP)
    (box.home / "faults.toml").write_text(SCHEDULE)
    marks, check = images.member("marks/", uid=1001, gid=1001), {"Test": ["CMD-SHELL", "etcdctl endpoint health"]}
    checked = images.etcd().derive("checked-etcd", [marks], Healthcheck=check)
    with images.registry(enter=box.enter) as registry:
        names = {"etcd": registry.push(checked), "busybox": registry.push(images.busybox())}
        members = "".join(MEMBER.format(number=number, **names) for number in (1, 2, 3))
        (box.home / "compose.yaml").write_text(f"services:{members}{OTHERS.format(**names)}")
        process = box.start_onethrone("run", "--system", "compose.yaml", "--schedule", "faults.toml", "-v")
        output, errors = wait_for_exit(process, DEADLINE_S)
    result = subprocess.CompletedProcess(process.args, process.returncode, output, errors)
    assert_passed_unless_starved(result, box.home / "results")
    assert not box.as_root("ls /var/tmp").strip()
    run = latest_run(box.home / "results")
    first, *_, end = read(run)
    assert [entry["role"] for entry in first.value["ensemble"].values()] == ["participant"] * 3 + ["service"] * 2
    assert end.value["services"] == {"agent": {"host": "agent"}, "setup": {"host": "setup", "completed": True}}
    assert result.stderr.index("etcd1 is healthy") < result.stderr.index("starting the service agent")
    assert (run / "services/setup/service.log").read_text() == "configured\n"
    assert [path.name for path in config.iterdir()] == ["setup.sh"]
    answers = (run / "services/agent/service.log").read_text().splitlines()
    assert any("is healthy" in line for line in answers[-6:]), "the agent did not find etcd1 at its new address"
    starts = [line for line in answers if line.startswith("etcd") and ":" not in line][-1].split()
    assert min(starts.count("etcd1"), starts.count("etcd2")) >= 2, "the wipe of n2 has reached the shared volume"
