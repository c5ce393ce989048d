"""Runs of Compose files by a user without root, with images from a registry that needs a login."""

from __future__ import annotations

import json
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from onethrone.harness.runs import programs
from onethrone.plugins.images import tools
from tests.support import images
from tests.support.deadlines import wait_until
from tests.support.images import Image, Registry
from tests.support.processes import wait_for_exit
from tests.support.sandbox import DEADLINE_S, NEEDS_ROOT, Sandbox, output_of, sandbox

pytestmark = [pytest.mark.lab, pytest.mark.compose, NEEDS_ROOT]

SHORT = ("--time-limit", "20", "--seed", "1", "--faults", "kill,partition,pause")


@pytest.fixture
def box(request: pytest.FixtureRequest) -> Iterator[Sandbox]:
    """It has no network, so it gets Compose from us."""
    with sandbox(ordinary=getattr(request, "param", "") != "root") as machine:
        (folder := machine.home.parent / "bin").mkdir()
        machine.as_root(f"install {tools.command('docker-compose')[0]} {folder}")
        machine.become += ["env", f"PATH={folder}:/usr/sbin:/usr/bin:/bin", f"HOME={machine.home}", "XDG_CACHE_HOME="]
        yield machine


@pytest.fixture
def served(box: Sandbox) -> Iterator[Registry]:
    with images.registry(login=True, enter=box.enter) as registry:
        output_of(box.start("sh", "-c", 'mkdir .docker && echo "$0" > .docker/config.json', registry.auth_file()))
        yield registry


def etcd(image: str) -> dict[str, Any]:
    cluster = ",".join(f"etcd{n}=http://etcd{n}:2380" for n in (1, 2, 3))
    urls = "--listen-{0}-urls=http://0.0.0.0:{1}"
    return {
        name: {
            "image": image,
            "command": f"etcd --name={name} --data-dir=/data --initial-cluster={cluster} {urls.format('peer', 2380)} "
            f"{urls.format('client', 2379)} --initial-advertise-peer-urls=http://{name}:2380 "
            f"--advertise-client-urls=http://{name}:2379",
        }
        for name in ("etcd1", "etcd2", "etcd3")
    }


def zookeeper(image: str) -> dict[str, Any]:
    servers = " ".join(f"server.{n}=zoo{n}:2888:3888;2181" for n in (1, 2, 3))
    return {
        f"zoo{n}": {"image": image, "environment": {"ZOO_MY_ID": n, "ZOO_SERVERS": servers, "ZOO_TICK_TIME": 500}}
        for n in (1, 2, 3)
    }


def write(box: Sandbox, services: dict[str, Any]) -> None:
    (box.home / "compose.yaml").write_text(json.dumps({"services": services}))


def latest(box: Sandbox) -> Path:
    return (box.home / "results/latest").resolve()


def ids_in(run: Path) -> set[str]:
    return {f"sha256:{record.sha256}" for record in programs.recorded(run) if record.source == "image"}


@pytest.mark.parametrize("system", ["etcd", "zookeeper"])
def test_one_command_gives_a_verdict_and_leaves_nothing(box: Sandbox, served: Registry, system: str) -> None:
    image: Image = getattr(images, system)()
    write(box, globals()[system](served.push(image)))
    before = box.traces()
    box.onethrone("run", "--system", "compose.yaml", *SHORT)
    assert ids_in(latest(box)) == {image.id}
    assert image.digest in (latest(box) / "report.html").read_text()
    assert box.traces() == before


def test_a_pack_runs_the_same_image_after_its_tag_has_moved(box: Sandbox, served: Registry) -> None:
    name = served.push(images.etcd())
    write(box, etcd(name))
    box.onethrone("run", "--system", "compose.yaml", "--time-limit", "20", "--faults", "pause")
    assert tomllib.loads((latest(box) / "plan.toml").read_text())["images"] == [f"{name}@{images.etcd().digest}"]
    pack = box.onethrone("pack", latest(box)).strip()
    served.push(moved := images.etcd().derive("etcd", {"/newer": ""}))
    box.as_root(f"rm -rf {box.home}/.cache")
    box.onethrone("run", "--schedule", pack, "--trust")
    assert ids_in(latest(box)) == {images.etcd().id}

    box.as_root(f"rm -rf {box.home}/.cache {served.storage}/docker")
    served.push(moved)
    _, errors = wait_for_exit(box.start_onethrone("run", "--schedule", pack, "--trust"), DEADLINE_S)
    assert "is a different build" in errors
    assert ids_in(latest(box)) == {moved.id}


_VANDAL = """#!/bin/sh
cp /usr/bin/busybox /planted && chmod 4755 /planted
for _ in $(seq 12); do deep=$(printf 'd/%.0s' $(seq 100)); mkdir -p $deep && cd $deep; done; cd /
for path in VICTIM /out/ /proc/1/root/out/; do echo x > $path/file; done
exec "$@"
"""


@pytest.mark.parametrize("ending", ["finished", "killed"])
@pytest.mark.parametrize("box", ["ordinary", "root"], indirect=True)
def test_a_hostile_image_harms_nothing_and_leaves_nothing(box: Sandbox, served: Registry, ending: str) -> None:
    victim = box.home / "victim"
    output_of(box.start("sh", "-c", f"mkdir {victim} && echo precious > {victim}/file"))
    contents = [
        images.symlink("out", str(victim)),
        images.member("volume/planted", "#!/bin/sh", mode=0o4755),
        images.member("vandal", _VANDAL.replace("VICTIM", str(victim))),
    ]
    volumes: dict[str, Any] = {path: {} for path in ("/volume", "/out", f"/../../{victim}")}
    image = images.etcd().derive("vandal", contents, Entrypoint=["/vandal"], Volumes=volumes, WorkingDir="/out/../new")
    write(box, etcd(served.push(image)))
    before, state = box.traces(), f"find {victim} -printf '%p %m %U %s %C@ '"
    untouched = box.as_root(state)
    run = box.start_onethrone("run", "--system", "compose.yaml", "--time-limit", "20", "--faults", "kill")
    while not box.as_root("pgrep -x etcd; sleep 0.2"):
        assert run.poll() is None, run.communicate()[1]
    search = "find /var/tmp -name planted 2>/dev/null || true"
    assert box.as_root(search)
    assert not box.as_root(f"setpriv --reuid 4243 --regid 4243 --clear-groups {search}")
    if ending == "killed":
        box.as_root("kill -9 $(pgrep -of '^[^ ]*python[^ ]* -c from.onethrone.harness.cli')")
    output, errors = wait_for_exit(run, DEADLINE_S)
    assert ending == "killed" or run.returncode == 0, output + errors
    wait_until(lambda: box.traces() == before)
    assert box.traces() == before
    assert box.as_root(state) == untouched
