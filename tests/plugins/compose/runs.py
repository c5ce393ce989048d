"""Runs of Compose files in a test's own folder.  Import the fixtures `elsewhere`, `engine` and `served` by name."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import read
from tests.support import images
from tests.support.docker_engine import Engine, docker_engine
from tests.support.images import Registry
from tests.support.lab_runs import latest_run, onethrone

RESULTS = Path("results")
LOSE_LEADERS = """
[[fault]]
type = "kill"
targets = "leader"
until = "converged"
[[fault]]
type = "partition"
targets = "leader"
until = "converged"
"""


@pytest.fixture(scope="module")
def served() -> Iterator[Registry]:
    with images.registry() as registry:
        yield registry


@pytest.fixture
def engine(monkeypatch: pytest.MonkeyPatch) -> Iterator[Engine]:
    with docker_engine() as running:
        for name, value in running.environment.items():
            monkeypatch.setenv(name, value)
        yield running


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write(services: dict[str, Any]) -> None:
    Path("compose.yaml").write_text(json.dumps({"services": services}))


def run(schedule: str, system: str = "compose.yaml") -> Any:
    Path("schedule.toml").write_text(schedule)
    return onethrone("run", "--system", system, "--schedule", "schedule.toml", timeout_s=900)


def run_op() -> dict[str, Any]:
    return dict(next(iter(read(latest_run(RESULTS)))).value)


def members() -> list[str]:
    return [server["system"] for server in run_op()["ensemble"].values() if server["role"] != "service"]


def acknowledged() -> int:
    return sum(op.f == "create" and op.type == "ok" for op in read(latest_run(RESULTS)))


def nats(served: Registry) -> dict[str, Any]:
    program = shutil.which("nats-server") or "/usr/sbin/nats-server"
    image = served.push(images.with_programs("bus", program).derive("bus", Entrypoint=[program]))
    routes = ",".join(f"nats://bus{n}:6222" for n in (1, 2, 3))
    flags = f"-js -sd /data -m 8222 --cluster_name c --cluster nats://0.0.0.0:6222 --routes {routes}"
    return {f"bus{n}": {"image": image, "command": f"--name s{n} {flags}"} for n in (1, 2, 3)}
