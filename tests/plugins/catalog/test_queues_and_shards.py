"""RabbitMQ and Redis Cluster, each one folder of the catalog: from a Compose file, and attached."""

from __future__ import annotations

import json
import os
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import read
from onethrone.checker.verdict import check
from onethrone.harness.hosts.provision.lab import Lab
from tests.checker.verdicts import largest
from tests.plugins.attach import attached_zookeeper as attached
from tests.support import images
from tests.support.injectors import wait_for
from tests.support.lab_runs import assert_passed_unless_starved, latest_run, on_host, onethrone

pytestmark = [pytest.mark.lab, pytest.mark.catalog, pytest.mark.timeout(1200)]

RESULTS = Path("results")
KILL = '[[fault]]\ntype = "kill"\ntargets = "leader"\nuntil = "converged"\n'
ISOLATE = KILL.replace("kill", "partition")
HOME = "/run/theirs"
ATTACH = f'pid_file = "{HOME}/pid"\nstart = "sh {HOME}/start"\nlog = "{HOME}/log"'
REDIS = "redis-server --cluster-enabled yes --cluster-node-timeout 2500 --repl-diskless-sync-delay 0 --appendonly yes"


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def served() -> Iterator[images.Registry]:
    with images.registry() as registry:
        yield registry


def run_compose(services: dict[str, Any], schedule: str) -> tuple[str, dict[str, Any]]:
    """What a passed run with acknowledged writes prints, and its first op.  No earlier first boot counts."""
    for service in services.values():
        service.setdefault("environment", {})["FOLDER"] = f"{Path.cwd()}{os.getpid()}"
    Path("compose.yaml").write_text(json.dumps({"services": services}))
    Path("schedule.toml").write_text(schedule)
    result = onethrone("run", "--system", "compose.yaml", "--schedule", "schedule.toml", timeout_s=900)
    assert_passed_unless_starved(result, RESULTS)
    first, *ops = read(latest_run(RESULTS))
    assert any(op.f == "create" and op.type == "ok" for op in ops)
    assert len({op.process for op in ops if op.f == "state" and op.value["established"]}) > 1
    return result.stderr, dict(first.value)


def start(lab: Lab, host: str, command: str) -> None:
    script = f"cd {HOME}; setsid sh -c {shlex.quote(f'echo $$ > pid; {command}')} >> log 2>&1 &"
    on_host(lab, host, f"mkdir -p {HOME}; echo {shlex.quote(script)} > {HOME}/start; sh {HOME}/start")


def run_attached(lab: Lab, system: str) -> dict[str, Any]:
    """The first op of a passed run that kills the leader."""
    Path("schedule.toml").write_text(KILL)
    plan = attached.plan(lab.ssh_config, Path.cwd(), ATTACH, system)
    first, *ops = read(Path(attached.verdict(attached.run(plan, "--json", "--schedule", "schedule.toml"))["run"]))
    assert len({op.process for op in ops if op.f == "state" and op.value["established"]}) > 1
    return dict(first.value)


@pytest.mark.parametrize("has_job", [False, True], ids=["formed by hand", "formed by a job"])
def test_one_shard_of_a_compose_file_is_the_cluster_under_test(served: images.Registry, has_job: bool) -> None:
    image, ports = served.push(images.redis(), "cache"), {f"r{n}": 7000 + n for n in range(1, 7)}
    secret = "--requirepass open-sesame --masterauth open-sesame"
    services = {name: {"image": image, "command": f"{REDIS} {secret} --port {port}"} for name, port in ports.items()}
    if has_job:
        nodes = " ".join(f"{name}:{port}" for name, port in ports.items())
        create = f"redis-cli -a open-sesame --cluster create {nodes} --cluster-replicas 1 --cluster-yes"
        services["create"] = {"image": image, "command": f"sh -c 'until {create}; do sleep 1; done'"}
    _, run = run_compose(services, KILL + ISOLATE)
    members = [host for host, entry in run["ensemble"].items() if entry["role"] == "participant"]
    assert members == ["r1", "r5" if has_job else "r4"]
    assert (sorted([*members, *run["replication"]["deciders"]]), run["replication"]["quorum"]) == ([*ports], 4)
    assert 25 <= run["bounds"]["convergence_s"] <= 26
    lost = largest(check(latest_run(RESULTS)), "lost-write", "lost")
    assert lost > 0, "an isolated primary takes writes until its timeout"


def test_a_shard_is_attached_without_the_others(tmp_path: Path) -> None:
    with Lab.up(5, tmp_path / "lab") as lab:
        for host in lab.hosts:
            start(lab, host, f"exec {REDIS} --protected-mode no --port 7000")
        wait_for(lambda: all("PONG" in on_host(lab, one, "redis-cli -p 7000 ping; :") for one in lab.hosts), "up", 60)
        one, *replicas, four, five = (f"{address}:7000" for address in lab.hosts.values())
        on_host(lab, "n1", f"redis-cli --cluster create {one} {four} {five} --cluster-yes")
        for replica in replicas:
            options = "--cluster-slave --cluster-master-id $(redis-cli -p 7000 cluster myid)"
            on_host(lab, "n1", f"redis-cli --cluster add-node {replica} {one} {options}")
        assert run_attached(lab, "redis-cluster")["settings"]["node_timeout_ms"] == 2500
        assert on_host(lab, "n2", "redis-cli -p 7000 dbsize").strip() == "0"


def test_rabbitmq_servers_that_wait_to_be_clustered_get_a_queue(served: images.Registry) -> None:
    image, login = served.push(images.rabbitmq(), "broker"), {"USER": "shop", "PASS": "open-sesame"}
    variables = {f"RABBITMQ_DEFAULT_{key}": value for key, value in login.items()} | {"RABBITMQ_ERLANG_COOKIE": "c"}
    output, run = run_compose({f"mq{n}": {"image": image, "environment": variables} for n in (1, 2, 3)}, KILL)
    assert "the run tests the quorum queue onethrone" in output
    assert 95 <= run["bounds"]["convergence_s"] <= 98, "from the default net_ticktime of 60 s"


def test_an_attached_rabbitmq_is_checked_by_a_queue_of_its_own(tmp_path: Path) -> None:
    with Lab.up(3, tmp_path / "lab") as lab:
        nodes = [f"rabbit@{address}" for address in lab.hosts.values()]
        queue = {"name": "orders", "vhost": "shop", "durable": True, "arguments": {"x-queue-type": "quorum"}}
        definitions = {"vhosts": [{"name": "shop"}], "queues": [queue | {"auto_delete": False}]}
        lines = [f"cluster_formation.classic_config.nodes.{sid} = {node}" for sid, node in enumerate(nodes, 1)]
        config = shlex.quote("\n".join([*lines, "net_ticktime = 7"]))
        variables = f"HOME={HOME} RABBITMQ_USE_LONGNAME=true RABBITMQ_ERLANG_COOKIE=c RUNNING_UNDER_SYSTEMD=true"
        variables += "".join(f" RABBITMQ_{name}={HOME}/own" for name in ("MNESIA_BASE", "LOG_BASE"))
        variables += f" RABBITMQ_CONFIG_FILE={HOME}/own.conf RABBITMQ_ENABLED_PLUGINS_FILE={HOME}/none RABBITMQ_LOGS=-"
        for host, node in zip(lab.hosts, nodes, strict=True):
            server = f"env {variables} RABBITMQ_NODENAME={node} /usr/lib/rabbitmq/bin/rabbitmq-server"
            start(lab, host, f"echo {config} > own.conf; epmd -daemon; exec {server}")
        booted = f"grep 'startup complete' {HOME}/log; :"
        wait_for(lambda: all(on_host(lab, host, booted) for host in lab.hosts), "all have booted", 300)
        control = f"env {variables} /usr/lib/rabbitmq/bin/rabbitmqctl --longnames --node {nodes[0]}"
        on_host(lab, "n1", f"echo '{json.dumps(definitions)}' | {control} import_definitions")
        wait_for(lambda: "leader in term" in "".join(on_host(lab, one, f"cat {HOME}/log") for one in lab.hosts), "led")
        settings = run_attached(lab, "rabbitmq")["settings"]
        assert (settings["queue"], settings["net_ticktime_s"]) == ("orders", 7)
