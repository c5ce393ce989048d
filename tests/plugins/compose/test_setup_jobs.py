"""Onethrone forms a cluster only if the Compose file has no set-up job that should have done so."""

from __future__ import annotations

import stat
from typing import Any

import pytest

from onethrone.harness.systems.sandbox import HealthCheck
from onethrone.plugins.compose import guess
from onethrone.plugins.images.containers import Container, Service, Volume, VolumeFile
from tests.plugins.compose.runs import elsewhere, run, write  # noqa: F401 - a fixture
from tests.support import images
from tests.support.sandbox import NEEDS_ROOT

SCRIPTS = [
    Volume(
        target="/scripts", files={".": VolumeFile(stat.S_IFDIR), "rs.sh": VolumeFile(stat.S_IFREG, b"rs.initiate()")}
    )
]
KILL_LEADER = '[[fault]]\ntype = "kill"\ntargets = "leader"\nuntil = "converged"\n'


def service(name: str, image: str, command: str = "", volumes: Any = (), **fields: Any) -> Service:
    return Service(name=name, container=Container(image=image, command=command.split(), volumes=volumes), **fields)


MEMBERS = [service(f"db{n}", "mongo:7", depends_on={"init-keys": "service_completed_successfully"}) for n in (1, 2, 3)]


@pytest.mark.parametrize(
    ("other", "has_exited", "is_job"),
    [
        (service("x", "tools", "redis-cli --cluster create a b c", restart="always"), False, True),
        (service("x", "tools", "sh /scripts/rs.sh", SCRIPTS), False, True),
        (service("mongo-setup", "mongo:6"), False, True),
        (service("x", "ours", depends_on={"db1": "service_started"}), True, True),
        (service("toolbox", "mongo:7", "sleep infinity", SCRIPTS), False, False),
        (service("init-keys", "mongo:7", "openssl rand"), True, False),
        (service("app", "ours", "serve db1", ports=[80]), True, False),
        (service("worker", "ours", "work db1", restart="always"), True, False),
        (service("init-bucket", "minio", "mc mb"), True, False),
    ],
)
def test_a_setup_job_is_told_from_other_services(other: Service, has_exited: bool, is_job: bool) -> None:
    assert guess.is_setup_job(other, MEMBERS, has_exited=has_exited) == is_job


def test_a_member_is_a_setup_job_only_if_it_runs_the_command_itself() -> None:
    check = HealthCheck(test=("mongosh", "--eval", "rs.initiate()"))
    checked = Service(name="db1", container=Container(image="mongo", healthcheck=check))
    by_hand = service("db2", "mongo", "mongod", SCRIPTS)
    assert guess.is_setup_job(checked, [checked, by_hand], has_exited=False)
    assert not guess.is_setup_job(by_hand, [checked, by_hand], has_exited=False)


@pytest.mark.lab
@pytest.mark.compose
@NEEDS_ROOT
@pytest.mark.parametrize("status", [0, 1])
def test_a_job_that_does_not_form_the_cluster_ends_the_command_with_its_output(status: int) -> None:
    image, names = str(images.redis().archive()), [f"r{n}" for n in range(1, 7)]
    node = {"image": image, "command": "redis-server --cluster-enabled yes"}
    script = f"redis-cli --cluster create typo:6379 r2:6379 r3:6379 --cluster-yes; exit {status}"
    write(dict.fromkeys(names, node) | {"form": {"image": image, "depends_on": names, "command": ["sh", "-c", script]}})
    result = run(KILL_LEADER)
    assert result.returncode == 254, result.stderr
    for words in ("cluster setup failed", "form seems to be", f"exited with status {status}", "typo:6379"):
        assert words in result.stderr
    assert "no service in the file" not in result.stderr
