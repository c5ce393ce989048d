"""Running etcd servers show their members and timeouts, or are refused with the reason."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import pytest

from onethrone.harness import UsageError
from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.harness.systems.reports import StateReport
from onethrone.plugins.attach.system import AttachedSystem, RunningServer
from onethrone.plugins.etcd.attach import configured
from onethrone.plugins.etcd.system import Etcd

IDS = {"n1": "a1", "n2": "b2", "n3": "c3"}
OK = "HTTP/1.0 200 OK\r\nContent-Type: application/json\r\n\r\n"


def server(
    host: str, flags: str = "", env: Mapping[str, str] = {}, lead: str = "a1", learner: bool = False, **more: Any
) -> RunningServer:
    argv = ("etcd", *flags.split())
    progress = {member: {"match": 4} for member in IDS.values() if IDS[host] == lead}
    variables = {"cmdline": argv, "raft.status": {"id": IDS[host], "term": 7, "lead": lead, "progress": progress}}
    responses = {"/debug/vars": json.dumps(variables), "/metrics": f"etcd_server_is_learner {learner:d}\n"}
    fields: dict[str, Any] = {
        "argv": argv,
        "listens": frozenset({2380, 4001}),
        "read": lambda path: b'{"name": "n1", "election-timeout": 3000, "listen-peer-urls": "https://n2:7001"}',
        "query": lambda port, text: OK + responses[text.split()[1]] if port == 4001 else "HTTP/1.0 404 Not Found",
        "backlog": list,
        "getenv": lambda name: env.get(name, ""),
    }
    return RunningServer(host, "etcd.service", 38, log=["true"], attach={}, **(fields | more))


def cluster(**changes: RunningServer) -> dict[str, RunningServer]:
    return {host: server(host) for host in IDS} | changes


def test_a_file_overrides_flags_and_flags_override_variables() -> None:
    slow = {"ETCD_ELECTION_TIMEOUT": "9000"}
    found = configured(
        {
            "n1": server("n1", "--config-file=etcd.json --election-timeout 9000", slow),
            "n2": server("n2", "-election-timeout 3000", slow),
            "n3": server("n3", "", {"ETCD_ELECTION_TIMEOUT": "3000"}, learner=True),
        }
    )
    assert (found.settings.election_ms, found.settings.heartbeat_ms, found.observers) == (3000, 100, ["n3"])


@pytest.mark.parametrize(
    ("flags", "ports"),
    [
        ("", [2380]),
        ("--config-file=etcd.json", [2380, 7001]),
        ("--listen-peer-urls http://[fe80::1]:7001,http://n2:2380", [2380, 7001]),
    ],
)
def test_faults_on_a_port_know_where_the_peers_connect(flags: str, ports: list[int]) -> None:
    slow = {"ETCD_ELECTION_TIMEOUT": "3000"}
    listens = frozenset({1, 2380, 4001, 7001})
    servers = {host: server(host, flags * (host == "n2"), slow, listens=listens) for host in IDS}
    config, ensemble = configured(servers), Ensemble({host: Node(host, sid) for sid, host in enumerate(IDS, 1)})
    profile = AttachedSystem(Etcd(config.settings, ensemble), ensemble, servers, config).profile()
    assert [port.number for port in profile.ports if port.peers] == ports


def test_a_follower_keeps_its_leader_in_a_new_term_although_the_log_never_named_it() -> None:
    nodes = {host: Node(host, sid) for sid, host in enumerate(IDS, 1)}
    system = Etcd(configured(cluster()).settings, Ensemble(nodes))
    (report,) = system.server("n2").parser().parse("raft2026/12/26 23:32:30 INFO: b2 became follower at term 8")
    assert isinstance(report, StateReport)
    assert (system.server("n2").identity, report.role, report.epoch) == ("b2", "FOLLOWING", 8)


@pytest.mark.parametrize(
    ("changed", "problem"),
    [
        (server("n2", query=lambda *_: "HTTP/1.0 400 Bad Request\r\n\r\n"), "over plain HTTP"),
        (server("n2", argv=("sh", "start-etcd")), "is not the etcd process that answers on port 4001"),
        (server("n2", lead="0"), "do not agree on a leader"),
        (server("n3"), "not on any of the hosts: b2"),
        (server("n2", "--election-timeout=5000"), "election-timeout is 1000 on n1, but '5000' on n2"),
        (server("n2", env={"ETCD_LOG_LEVEL": "warn"}), "does not log elections"),
        (server("n2", backlog=lambda: ["GET /index.html 200"]), "from its output, for example: GET /index.html"),
    ],
)
def test_a_cluster_that_cannot_be_checked_is_refused(changed: RunningServer, problem: str) -> None:
    with pytest.raises(UsageError, match=problem):
        configured(cluster(n2=changed))
