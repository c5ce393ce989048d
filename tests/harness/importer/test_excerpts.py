"""Excerpts that begin long after the last election, or lack lines."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.harness.report.incident import of_history
from tests.harness.importer.logs import import_texts

ZOOKEEPER = "[myid:1] - INFO  [main:QuorumPeer@1] - "
NODE = "[INFO] raft: Node at 10.0.0.1:8300"


def log(*messages: str) -> dict[str, str]:
    return {"n1": "".join(f"2031-03-04 10:00:0{at}.000 {message}\n" for at, message in enumerate(messages))}


@pytest.mark.parametrize(
    ("election", "loss"),
    [
        ("I | raft: a1 became leader at term 2", ["I | raft: raft.node: a1 lost leader a1 at term 3"]),
        (
            f"{ZOOKEEPER}LEADING",
            [f"{ZOOKEEPER}Shutdown called. For the reason Only 0 followers", f"{ZOOKEEPER}LOOKING"],
        ),
        (
            f"{NODE} [Leader] entering Leader state",
            ["[INFO] consul: cluster leadership lost", f"{NODE} [Candidate] entering Candidate state in term 3"],
        ),
        ("INFO: promoted self to leader", ["INFO: demoted self because DCS is not accessible and i was a leader"]),
    ],
)
def test_a_server_that_steps_down_has_led(tmp_path: Path, election: str, loss: list[str]) -> None:
    excerpt = import_texts(tmp_path, log(*loss))
    assert [gap.old_leader for gap in of_history(excerpt.folder).gaps] == [op.process for op in excerpt.ops[1:2]]
    whole = import_texts(tmp_path, log(election, *loss))
    assert "led-before" not in [op.value["kind"] for op in whole.ops if op.f == "symptom"]


def test_a_gap_ends_when_a_server_follows_a_leader_that_no_line_names(tmp_path: Path) -> None:
    messages = ["LOOKING", "FOLLOWING - LEADER ELECTION TOOK - 1000 MS", "Snapshotting"]
    (gap,) = of_history(import_texts(tmp_path, log(*(ZOOKEEPER + text for text in messages))).folder).gaps
    assert (gap.length_ns, gap.has_unnamed_successor) == (10**9, True)
    assert [clue.line for clue in gap.clues] == [""]


def test_a_leader_from_before_the_excerpt_is_deposed(tmp_path: Path) -> None:
    messages = [
        "a1 [term: 2] received a MsgAppResp message with higher term from b2 [term: 8]",
        "a1 became follower at term 8",
        "raft.node: a1 lost leader a1 at term 8",
    ]
    excerpt = import_texts(tmp_path, log(*(f"I | raft: {text}" for text in messages)))
    assert [gap.cause for gap in of_history(excerpt.folder).gaps] == ["deposed"]


@pytest.mark.parametrize(("leader", "servers"), [("a", 2), ("c", 3)])
def test_a_log_that_names_no_writer_is_of_the_server_in_its_file_name(
    tmp_path: Path, leader: str, servers: int
) -> None:
    system = tmp_path / "thing.toml"
    system.write_text("[patterns]\nleads = 'won'\nfollows = 'following (?P<leader>.+)'")
    texts = {"a": log("INFO won")["n1"], "b": log(f"INFO following {leader}")["n1"]}
    assert len(import_texts(tmp_path, texts, system=str(system)).ops[0].value["ensemble"]) == servers
