"""Images that exist only in the local storage of a real Docker engine, which also builds them."""

# ruff: noqa: F811 - the imported fixtures are used as arguments

from __future__ import annotations

import json
import os
import platform
import re
import shlex
from pathlib import Path
from typing import Any

import pytest

from onethrone.harness.systems.packages.program_cache import UnavailableProgram
from onethrone.harness.util.terminal.progress import Progress
from onethrone.plugins.compose import file
from onethrone.plugins.images import sources
from tests.plugins.compose.runs import (  # noqa: F401 - fixtures
    LOSE_LEADERS,
    RESULTS,
    acknowledged,
    elsewhere,
    engine,
    run,
    served,
    write,
)
from tests.support import images
from tests.support.docker_engine import Engine
from tests.support.images import Registry
from tests.support.lab_runs import assert_passed_unless_starved, latest_run, onethrone
from tests.support.sandbox import NEEDS_ROOT

pytestmark = [pytest.mark.compose, NEEDS_ROOT]

DOCKERFILE = """
FROM etcd
RUN mkdir /data /srv && chown app /data && touch /srv/deleted
RUN rm /srv/deleted && touch /srv/{build}
ENV ETCD_DATA_DIR=/data/etcd ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380 ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379
USER app
WORKDIR /srv
VOLUME /data
ENTRYPOINT ["sh", "-c", "echo user $(id -u) sees $(ls). && exec $0"]
CMD ["/usr/local/bin/etcd"]
"""
BUILD = {"context": ".", "network": "none"}


def write_cluster(**keys: Any) -> None:
    """Writes a Compose file with three etcd servers, which all have these keys."""
    names = ("etcd1", "etcd2", "etcd3")
    services = {}
    for name in names:
        environment = {
            "ETCD_NAME": name,
            "ETCD_INITIAL_CLUSTER": ",".join(f"{peer}=http://{peer}:2380" for peer in names),
            "ETCD_INITIAL_ADVERTISE_PEER_URLS": f"http://{name}:2380",
            "ETCD_ADVERTISE_CLIENT_URLS": f"http://{name}:2379",
        }
        services[name] = {"environment": environment, **keys}
    write(services)


def build(engine: Engine, tag: str, text: str) -> None:
    """Builds a small image whose file /build has this text."""
    engine.run("docker", "load", "--input", images.busybox().archive())
    Path("Dockerfile").write_text(f"FROM busybox\nRUN rm /usr/bin/vi && echo {text} >/build && chown app /build\n")
    engine.run("docker", "build", "--network=none", f"--tag={tag}", ".")


def build_of(image: str) -> str:
    with sources.fetched(image, platform.machine()) as tree:
        return (tree.path / "rootfs/build").read_text().strip()


def refusal() -> str:
    result = onethrone("run", "--system", "compose.yaml")
    assert result.returncode == 254, result.stdout + result.stderr
    return result.stderr


@pytest.mark.lab
def test_a_cluster_is_built_run_packed_and_repeated_after_a_rebuild(
    engine: Engine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Debian 12's `docker-compose` is Compose 1, which has its own names for the images that it builds."""
    monkeypatch.setenv("COMPOSE_PROJECT_NAME", "shop")
    engine.run("docker", "load", "--input", images.etcd().archive())
    write_cluster(build=BUILD)
    Path("Dockerfile").write_text(DOCKERFILE.format(build="old"))
    engine.run("/usr/bin/docker-compose", "build")
    assert_passed_unless_starved(run(LOSE_LEADERS), RESULTS)
    assert acknowledged()
    assert startup_lines() == {"user 1001 sees old."}

    packed = onethrone("pack", latest_run(RESULTS))
    exports = re.findall(r"`(docker save [^`]+)`", packed.stderr)
    assert len(exports) == 3, packed.stderr
    engine.run(*shlex.split(exports[0]))

    Path("Dockerfile").write_text(DOCKERFILE.format(build="new"))
    engine.run("/usr/bin/docker-compose", "build")
    repeated = onethrone("run", "--schedule", packed.stdout.strip(), "--trust")
    assert_passed_unless_starved(repeated, RESULTS)
    assert startup_lines() == {"user 1001 sees new."}
    assert re.search(r"shop.etcd2 is a different build", repeated.stderr), repeated.stderr


def startup_lines() -> set[str]:
    """The lines that the entrypoint printed in the latest run."""
    logs = [log.read_text(errors="replace") for log in latest_run(RESULTS).rglob("*.log")]
    return set(re.findall(r"user \d+ sees [\w ]*\.", "".join(logs)))


@pytest.mark.parametrize("image", ["shop-worker", "acme/worker:1", "registry.invalid:5000/acme/worker:1"])
def test_a_rebuilt_tag_is_noticed(engine: Engine, image: str) -> None:
    for text in ("old", "new"):
        build(engine, image, text)
        with sources.fetched(image, platform.machine()) as tree:
            rootfs = tree.path / "rootfs"
            assert ((rootfs / "build").read_text(), (rootfs / "build").stat().st_uid) == (f"{text}\n", 1001)
            assert not (rootfs / "usr/bin/vi").is_symlink()


def test_the_image_of_compose_2_is_preferred_with_a_note(engine: Engine) -> None:
    for tag in ("shop_both", "shop-both", "shop_old", "shop-new"):
        build(engine, tag, tag)
    services = {name: {"build": "."} for name in ("both", "new", "old")}
    Path("compose.yaml").write_text(json.dumps({"name": "shop", "services": services}))
    project = file.read(Path("compose.yaml").absolute())
    assert [service.container.image for service in project.services.values()] == ["shop-both", "shop-new", "shop_old"]
    (note,) = [note for note in project.notes if "Compose 1" in note]
    assert "shop_both from Compose 1 is ignored, because shop-both exists" in note


def test_the_suggested_command_builds_the_missing_image(engine: Engine, served: Registry) -> None:
    image = f"{served.address}/unbuilt"
    build(engine, "other", "suggested")
    write_cluster(image=image)
    Path("compose.override.yaml").write_text(json.dumps({"services": {"etcd1": {"build": BUILD}}}))
    (command,) = re.findall(r"To build it, run: (.*)", refusal())
    engine.run(*shlex.split(command))
    assert build_of(image) == "suggested"


def test_the_error_says_why_docker_did_not_provide_the_image(
    engine: Engine, served: Registry, monkeypatch: pytest.MonkeyPatch
) -> None:
    image = f"{served.address}/missing"
    write_cluster(image=image)
    assert f"the image {image} is not in Docker's local storage" in refusal()

    build(engine, image, "native")
    with pytest.raises(UnavailableProgram, match="in docker is not built for the hosts' platform, linux/s390x"):
        sources.fetched(image, "s390x").__enter__()

    monkeypatch.setenv("DOCKER_HOST", f"{os.environ['DOCKER_HOST']}-stopped")
    write_cluster(image=image, build=BUILD)
    error = refusal()
    assert "Is the docker daemon running?" in error
    assert "To build it" not in error


def test_the_user_is_told_once_if_another_source_replaces_a_stopped_daemon(
    engine: Engine, served: Registry, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    image = served.push(images.busybox().derive("published", {"/build": "published"}))
    build(engine, image, "local")
    with Progress().as_current():
        assert build_of(image) == "local"
        monkeypatch.setenv("DOCKER_HOST", f"{os.environ['DOCKER_HOST']}-stopped")
        assert build_of(image) == build_of(image) == "published"
    assert capsys.readouterr().err.count(f"using {image} from {served.address}, because docker could not") == 1
