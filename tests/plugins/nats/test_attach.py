"""Running NATS servers show their groups and terms at their monitoring ports, or are refused with the reason."""

from __future__ import annotations

import json
from typing import Any

import pytest

from onethrone.harness import UsageError
from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.harness.systems.reports import StateReport, UnreadableLine
from onethrone.plugins.attach.system import RunningServer
from onethrone.plugins.nats.attach import read_cluster
from onethrone.plugins.nats.system import Nats

IDS = {"n1": "k2My6qdB", "n2": "noC8kOtg", "n3": "3ahZoO2Q"}
STREAM, CONSUMER = "S-R3F-D5uJhfJ1", "C-R3F-a21hSQ05"
DEBUG = "[15501] 2026/12/26 23:32:29.980506 [DBG] "


def server(host: str, leader: str = IDS["n1"], without: str = "", log: str = DEBUG, ping_s: int = 2) -> RunningServer:
    node = {"id": IDS[host], "size": 3, "term": 4, "leader": leader}
    streams = [{"name": "orders", "stream_raft_group": STREAM}, {"name": "unreplicated"}]
    pages: dict[str, Any] = {
        "/varz": {"version": "2.12.4", "port": 4222, "ping_interval": ping_s * 10**9, "ping_max": 2},
        "/jsz?accounts=true&streams=true&raft=true": {"account_details": [{"id": "$G", "stream_detail": streams}]},
        "/raftz": {"$SYS": {"_meta_": node}},
        "/raftz?acc=%24G": {"$G": {STREAM: node, CONSUMER: node}},
    }

    def query(port: int, request: str) -> str:
        path = request.split()[1] if port == 9000 else without
        return "" if path == without else f"HTTP/1.0 200 OK\r\n\r\n{json.dumps(pages[path])}"

    ports = frozenset({4222, 9000})
    return RunningServer(host, "nats.service", 38, ("nats-server",), ports, str.encode, query, [], lambda: [log], {})


def cluster(**changes: RunningServer) -> dict[str, RunningServer]:
    return {host: server(host) for host in IDS} | changes


def test_the_meta_group_and_replicated_streams_are_checked_by_the_slowest_pings() -> None:
    found = read_cluster(cluster(n2=server("n2", ping_s=120)))
    assert [group.label for group in found.leader_groups] == ["the meta group", "stream orders"]
    assert found.settings.reconnect_s == 45


def test_the_log_continues_from_the_state_that_was_found_and_ignores_consumers() -> None:
    nodes = {host: Node(host, sid) for sid, host in enumerate(IDS, 1)}
    log = Nats(read_cluster(cluster()).settings, Ensemble(nodes)).server("n1").parser()
    assert not list(log.parse(f"{DEBUG}RAFT [k2My6qdB - {CONSUMER}] Switching to follower"))
    (report,) = log.parse(f"[15501] [DBG] RAFT [k2My6qdB - {STREAM}] Switching to follower")
    assert isinstance(report, StateReport)
    assert (report.group, report.role) == (STREAM, "LOOKING")
    (deleted,) = log.parse(f"{DEBUG}RAFT [k2My6qdB - {STREAM}] Deleted")
    assert isinstance(deleted, UnreadableLine)


@pytest.mark.parametrize(
    ("changed", "problem"),
    [
        (server("n2", without="/varz"), "has no NATS monitoring port"),
        (server("n2", without="/raftz"), "does not show a JetStream cluster"),
        (server("n2", leader=""), "do not agree on a leader"),
        (server("n3"), "has 3 servers, but the listed hosts run 2"),
        (server("n2", log="[15501] 2026/12/26 23:32:29.985335 [INF] Server is ready"), "Add `debug: true`"),
    ],
)
def test_a_cluster_that_cannot_be_checked_is_refused(changed: RunningServer, problem: str) -> None:
    with pytest.raises(UsageError, match=problem):
        read_cluster(cluster(n2=changed))
