"""Users' own flags and lines of configuration reach the servers, unless they could make a verdict false."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import msgspec
import pytest

from onethrone.harness import UsageError
from onethrone.harness.plan import checks
from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.plan.schema import Plan
from onethrone.harness.plan.settings import with_settings
from onethrone.harness.systems import mixed, registry
from onethrone.harness.systems.interface import Ensemble, Node, Program, System
from onethrone.plugins.attach.plan import AttachPlan

THREE = Ensemble({f"n{sid}": Node(f"n{sid}", sid, f"10.0.0.{sid}", "/run") for sid in (1, 2, 3)})


def settings(name: str, *changes: str) -> Any:
    return with_settings(Plan(system=name), changes).system_settings


def system(name: str, *changes: str) -> System:
    return registry.create(name, settings(name, *changes), THREE)


def deadline_s(system: System) -> float:
    return next(spec.deadline_s for spec in system.profile().guarantees if spec.guarantee == "convergence")


@pytest.mark.parametrize(
    ("name", "change", "problem"),
    [
        ("etcd", "flags=--election-timeout 9000", "flags: election-timeout: use the setting election_ms"),
        ("etcd", "flags=-log-level=warn", "flags: log-level: it could change the log"),
        ("etcd", "flags=--listen-client-http-urls=http://a:1", "use the setting client_port"),
        ("etcd", "flags=--name 'a", "flags: has an unclosed quotation mark"),
        ("etcd", "config=max-wals: 3\n'heartbeat-interval' : 900", "config: heartbeat-interval: use the setting"),
        ("etcd", "config=client-transport-security:\n  auto-tls: true", "do not use TLS"),
        ("etcd", "program=bin/etcd", "program: must be an absolute path"),
        ("nats", "flags=-l /dev/null", "flags: l: it could change the log"),
        ("nats", 'config=max_payload: 1MB, PING_INTERVAL "9s"', "config: ping_interval: use the setting"),
        ("nats", "config=cluster: {\n  ping_max = 9\n}", "config: cluster.ping_max: the deadlines"),
        ("nats", "config=websocket { port: 80 }\nport: 81", "config: port: use the setting client_port"),
        ("nats", "config=include other.conf", "config: include: Onethrone cannot check"),
        ("zookeeper", "config=snapCount=9\nsyncLimit : 50", "config: syncLimit: use the setting sync_limit"),
        ("zookeeper", "flags=-Dzookeeper.cnxTimeout=90000", "flags: Dzookeeper.cnxTimeout: the deadlines"),
        ("pysyncobj", "config=raftMaxTimeout = 3", "config: raftMaxTimeout: use the setting raft_max_timeout_s"),
        ("pysyncobj", "config=useFork False", "config: must be TOML"),
    ],
)
def test_an_option_that_could_falsify_the_verdict_is_refused(name: str, change: str, problem: str) -> None:
    (actual, *_) = settings(name, change).problems()
    assert problem in actual


@pytest.mark.parametrize(
    ("name", "change", "file", "text"),
    [
        ("etcd", "flags=--snapshot-count 10 --cors='a b'", "", "--snapshot-count|10|--cors=a b"),
        ("etcd", "config=max-wals: 3  # name: x", "etcd.yaml", "election-timeout: 1000\n"),
        ("etcd", "config=max-wals: 3", "etcd.yaml", "\nmax-wals: 3\n"),
        ("nats", "flags=-m 8222 -V", "", "nats.conf|-m|8222|-V"),
        ("zookeeper", "flags=-Xmx1g -XX:+UseG1GC", "", "disable=true|-Xmx1g|-XX:+UseG1GC|-cp"),
        ("zookeeper", "config=preAllocSize=64", "zoo.cfg", ":participant\npreAllocSize=64\n"),
    ],
)
def test_other_options_reach_the_server_and_the_history(name: str, change: str, file: str, text: str) -> None:
    assert settings(name, change).problems() == []
    configured = system(name, change)
    server = configured.server("n1")
    only_this = replace(server, files={file: server.files[file]} if file else {})  # the others would fetch the release
    assert text in (only_this.read_files()[file].decode() if file else "|".join(server.argv))
    key, _, value = change.partition("=")
    assert configured.profile().settings[key] == value


def test_a_block_of_nats_may_have_keys_that_are_reserved_outside_it() -> None:
    config = 'websocket { listen: "ws://a:1", no_tls: true }  # port: 1\ncluster { pool_size: 2 }\nhttp: a:8222'
    assert settings("nats", f"config={config}").problems() == []


def test_etcd_takes_flags_or_a_file_but_not_both() -> None:
    (problem,) = settings("etcd", "flags=--max-wals 3", "config=max-wals: 3").problems()
    assert "etcd ignores flags" in problem


@pytest.mark.pypi
def test_pysyncobj_gets_the_options_that_its_release_knows() -> None:
    files = system("pysyncobj", "config=useFork = false").server("n1").read_files()
    assert json.loads(files["server.json"])["options"]["useFork"] is False
    with pytest.raises(UsageError, match="has no option usefork"):
        system("pysyncobj", "config=usefork = false").server("n1").read_files()


@pytest.mark.parametrize(
    ("name", "changes", "convergence_s", "run_s"),
    [
        ("etcd", (), 11, 120),
        ("etcd", ("election_ms=5000",), 51, 270),
        ("nats", (), 72, 300),
        ("nats", ("ping_interval_s=2",), 30, 210),
        ("zookeeper", (), 131, 480),
        ("pysyncobj", (), 13, 120),
    ],
)
def test_deadlines_and_the_length_of_a_run_follow_from_the_timeouts(
    name: str, changes: tuple[str, ...], convergence_s: float, run_s: float
) -> None:
    configured = system(name, *changes)
    assert (deadline_s(configured), configured.profile().timing.run_s) == (convergence_s, run_s)


def test_each_host_runs_its_own_release_of_etcd() -> None:
    ensemble = mixed.create("etcd", {"n3": "etcd@3.4.16"}, settings("etcd", "program=/opt/etcd"), THREE)
    assert [
        *ensemble.server("n1").needed_programs,
        *ensemble.server("n3").needed_programs,
        *system("etcd").server("n1").needed_programs,
    ] == [
        Program("etcd", upload="/opt/etcd"),
        Program("etcd", conda="etcd", version="3.4.16"),
        Program("etcd", debian="etcd-server"),
    ]
    assert ensemble.profile().systems["n3"] == "etcd 3.4.16"
    with pytest.raises(UsageError, match="the oldest release"):
        mixed.create("etcd", {"n3": "etcd@3.3.15"}, None, THREE)


def test_servers_that_are_already_running_take_no_flags() -> None:
    hosts = HostsPlan(names=("n1", "n2", "n3"))
    plan = Plan(system="etcd", hosts=hosts).replace(attach=AttachPlan(unit="etcd.service"))
    assert checks.problems(plan) == []
    (problem,) = checks.problems(msgspec.structs.replace(plan, system_settings=settings("etcd", "flags=--max-wals 3")))
    assert problem.key == "flags"
