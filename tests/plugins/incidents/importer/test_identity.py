"""An address that every server may have does not make two servers one.  All lines here are made up."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.plugins.incidents.analysis.summarize import summarize_history
from tests.plugins.incidents.importer.logs import import_texts

SHARED = ["[::]:8201", "0.0.0.0:8201", ":8201"]
OLD_LEADER = """\
00:00.1 entering candidate state: node="Node at {0} [Candidate]" term=6
00:00.2 entering leader state: leader="Node at {0} [Leader]"
05:00.2 failed to contact quorum of nodes, stepping down
05:00.2 entering follower state: follower="Node at {0} [Follower]" leader=
"""
NEW_LEADER = """\
00:00.0 entering follower state: follower="Node at {0} [Follower]" leader={1}
05:07.0 heartbeat timeout reached, starting election: last-leader={1}
05:07.1 entering candidate state: node="Node at {0} [Candidate]" term=7
05:07.2 entering leader state: leader="Node at {0} [Leader]"
"""


def vault(text: str) -> str:
    return "".join(f"2031-03-04T10:{line[:7]}00Z [INFO]  storage.raft: {line[8:]}\n" for line in text.splitlines())


def failovers(folder: Path, **logs: str) -> list[tuple[str | None, str | None, str, int]]:
    gaps = summarize_history(import_texts(folder, logs).folder).gaps
    return [(gap.old_leader, gap.new_leader, gap.cause, round(gap.length_ns / 1e9)) for gap in gaps if gap.old_leader]


@pytest.mark.parametrize("address", SHARED)
def test_two_files_with_one_wildcard_address_are_two_servers(tmp_path: Path, address: str) -> None:
    old, new = vault(OLD_LEADER.format(address)), vault(NEW_LEADER.format(address, "a.internal:8201"))
    assert failovers(tmp_path, a=old, b=new) == [("a", "b", "lost-quorum", 7)]


def test_a_leader_with_the_follower_s_own_wildcard_address_is_another_server(tmp_path: Path) -> None:
    address = "[::]:8201"
    old, new = vault(OLD_LEADER.format(address)), vault(NEW_LEADER.format(address, address))
    assert failovers(tmp_path, a=old, b=new) == [("a", "b", "lost-quorum", 7)]
    result = import_texts(tmp_path, {"b": new})
    states = [op.value for op in result.ops if op.f == "state" and op.value["role"] == "FOLLOWING"]
    assert [state["leader"] for state in states] == [None]
    assert [op.value for op in result.ops if op.f == "symptom" and "peer" in op.value] == []


def test_concatenated_logs_with_one_wildcard_address_are_two_servers_if_their_ids_differ(tmp_path: Path) -> None:
    old, new = OLD_LEADER.format("[::]:8201"), NEW_LEADER.format("[::]:8201", "")
    creates = '00:00.0 creating Raft: config="&raft.Config{{LocalID:"{}"}}"\n'
    named = vault(creates.format("a") + old + creates.format("b") + new)
    assert failovers(tmp_path, both=named) == [("a", "b", "lost-quorum", 7)]
    unnamed = import_texts(tmp_path, {"both": vault(old + new)}).imported
    assert (len(unnamed.servers), "put it in its own file" in " ".join(unnamed.assumptions)) == (1, True)


def test_loopback_addresses_with_different_ports_still_name_servers(tmp_path: Path) -> None:
    new = vault(NEW_LEADER.format("127.0.0.1:2", "127.0.0.1:1"))
    result = import_texts(tmp_path, {"a": vault(OLD_LEADER.format("127.0.0.1:1")), "b": new})
    assert [server.names for server in result.imported.servers.values()] == [["127.0.0.1:1"], ["127.0.0.1:2"]]


def test_peers_that_are_listed_with_a_wildcard_address_stay_apart(tmp_path: Path) -> None:
    members = " ".join(f"{{Suffrage:Voter ID:{name} Address:0.0.0.0:8201}}" for name in "xyz")
    text = vault(f"00:00.0 initial configuration: index=1 servers=[{members}]\n" + OLD_LEADER.format("192.0.2.1:8201"))
    assert {"x", "y", "z"} <= import_texts(tmp_path, {"a": text}).imported.servers.keys()


def test_a_log_with_a_loopback_address_that_was_appended_twice_is_one_server(tmp_path: Path) -> None:
    assert len(import_texts(tmp_path, {"twice": 2 * vault(OLD_LEADER.format("127.0.0.1:1"))}).imported.servers) == 1
