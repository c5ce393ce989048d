"""Excerpts that begin long after the last election, or lack lines."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest

from onethrone.checker.text.vocabulary import RAFT
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.plugins.incidents.analysis.summarize import summarize_history
from onethrone.plugins.incidents.analysis.summary_file import Incident
from onethrone.plugins.incidents.importer import guess
from onethrone.plugins.incidents.report.wall_clock import WallClock
from onethrone.plugins.incidents.report.wording import Wording
from tests.plugins.incidents.importer.logs import import_texts, zookeeper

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
    assert [gap.old_leader for gap in summarize_history(excerpt.folder).gaps] == [op.process for op in excerpt.ops[1:2]]
    whole = import_texts(tmp_path, log(election, *loss))
    assert "led-before" not in [op.value["kind"] for op in whole.ops if op.f == "symptom"]


def test_a_gap_ends_when_a_server_follows_a_leader_that_no_line_names(tmp_path: Path) -> None:
    messages = ["LOOKING", "FOLLOWING - LEADER ELECTION TOOK - 1000 MS", "Snapshotting"]
    (gap,) = summarize_history(import_texts(tmp_path, log(*(ZOOKEEPER + text for text in messages))).folder).gaps
    assert (gap.length_ns, gap.has_unnamed_successor) == (10**9, True)
    assert [clue.line for clue in gap.clues] == ["LOOKING"]


def test_a_leader_from_before_the_excerpt_is_deposed(tmp_path: Path) -> None:
    messages = [
        "a1 [term: 2] received a MsgAppResp message with higher term from b2 [term: 8]",
        "a1 became follower at term 8",
        "raft.node: a1 lost leader a1 at term 8",
    ]
    excerpt = import_texts(tmp_path, log(*(f"I | raft: {text}" for text in messages)))
    assert [gap.cause for gap in summarize_history(excerpt.folder).gaps] == ["deposed"]


@pytest.mark.parametrize(("leader", "servers"), [("a", 2), ("c", 3)])
def test_a_log_that_names_no_writer_is_of_the_server_in_its_file_name(
    tmp_path: Path, leader: str, servers: int
) -> None:
    system = tmp_path / "thing.toml"
    system.write_text("[patterns]\nleads = 'won'\nfollows = 'following (?P<leader>.+)'")
    texts = {"a": log("INFO won")["n1"], "b": log(f"INFO following {leader}")["n1"]}
    assert len(import_texts(tmp_path, texts, system=str(system)).ops[0].value["ensemble"]) == servers


@pytest.mark.parametrize(("hour", "length_s"), [(10, 1800), (20, 0)])
def test_a_gap_does_not_last_through_hours_without_a_sign_of_it(tmp_path: Path, hour: int, length_s: int) -> None:
    text = "[1] 2031/03/04 10:00:00.000000 [INF] JetStream cluster no metadata leader\n"
    text += f"[1] 2031/03/04 {hour}:30:00.000000 [WRN] RAFT [AbCdEfGh - _meta_] Resetting WAL state\n"
    (gap,) = summarize_history(import_texts(tmp_path, {"n1": text}).folder).gaps
    assert (round(gap.length_ns / 1e9), gap.fades_out) == (length_s, not length_s)


def test_sentinel_reports_on_its_primary(tmp_path: Path) -> None:
    events = ["+sdown master m", "-failover-abort-no-good-slave master m", "+switch-master m 192.0.2.2 6379"]
    text = "".join(f"9:X 04 Mar 2031 10:00:00.000 # {event} 192.0.2.1 6379\n" for event in events)
    symptoms = summarize_history(import_texts(tmp_path, {"n1": text}).folder).symptoms
    assert [total.first.kind for total in symptoms] == ["primary-down", "failover-failed", "failover"]


def test_a_follower_that_names_no_leader_synchronizes_with_the_only_one(tmp_path: Path) -> None:
    follower = log("INFO", f"{ZOOKEEPER}Peer state changed: following - synchronization")
    (leader,) = summarize_history(import_texts(tmp_path, follower | {"n2": zookeeper(2, "0 leads 6")}).folder).leaders
    assert list(leader.followers.values()) == [leader.since + 10**9]


def incident_of(tmp_path: Path, *messages: str) -> tuple[Incident, list[str]]:
    """The incident in a log with one message a second, and the fault types that are guessed from it."""
    folder = import_texts(tmp_path, log(*messages)).folder
    guess.write(folder, incident := summarize_history(folder))
    path = folder / "schedule.toml"
    return incident, [fault["type"] for fault in tomllib.loads(path.read_text())["fault"]] if path.exists() else []


TIMEOUT = '[WARN] raft: Heartbeat timeout from "" reached, starting election'
CANDIDATE = f"{NODE} [Candidate] entering Candidate state in term 3"


@pytest.mark.parametrize(
    "messages",
    [
        ("[INFO] consul: cluster leadership lost", TIMEOUT, CANDIDATE, f"{NODE} [Leader] entering Leader state"),
        ("[WARN] core: leadership lost, stopping", "", "", "[INFO] core: acquired lock, enabling active operation"),
    ],
)
def test_a_late_line_gives_the_state_where_no_other_does(tmp_path: Path, messages: tuple[str, ...]) -> None:
    incident, faults = incident_of(tmp_path, *messages)
    assert ([gap.length_ns for gap in incident.gaps], faults) == ([3 * 10**9], [])


def test_a_late_line_does_not_end_the_next_leadership(tmp_path: Path) -> None:
    incident, _ = incident_of(
        tmp_path, f"{NODE} [Leader] entering Leader state", "[INFO] consul: cluster leadership lost"
    )
    assert [leader.until for leader in incident.leaders] == [None]


def test_no_fault_is_guessed_for_a_server_that_never_had_a_leader(tmp_path: Path) -> None:
    assert incident_of(tmp_path, f"{NODE} [Follower] entering Follower state", TIMEOUT, CANDIDATE)[1] == []


def test_one_timeout_is_one_fault(tmp_path: Path) -> None:
    messages = ["a1 became candidate at term 3", "raft.node: a1 lost leader b2 at term 3"]
    assert incident_of(tmp_path, *(f"I | raft: {text}" for text in messages))[1] == ["partition"]


@pytest.mark.parametrize(
    ("message", "leader"),
    [
        ("I | raft: raft.node: a1 lost leader b2 at term 3", "b2"),
        ("INFO Completed transition to Unattached(epoch=3) from FollowerState(epoch=2, leaderId=7)", "server-7"),
    ],
)
def test_a_follower_names_the_leader_that_it_leaves(tmp_path: Path, message: str, leader: str) -> None:
    incident, faults = incident_of(tmp_path, message)
    assert ([(gap.old_leader, gap.cause) for gap in incident.gaps], faults) == ([(leader, "unknown")], [])


def test_the_start_of_an_excerpt_is_no_sign_of_life(tmp_path: Path) -> None:
    incident, _ = incident_of(
        tmp_path, "INFO: demoted self because DCS is not accessible", "INFO: promoted self to leader"
    )
    assert [gap.at_most_ns for gap in incident.gaps] == [None]


def test_patroni_stops_leading_before_it_has_been_demoted(tmp_path: Path) -> None:
    messages = ["ERROR: failed to update leader lock", "INFO: demoted self", "INFO: promoted self to leader"]
    assert [gap.length_ns for gap in incident_of(tmp_path, *messages)[0].gaps] == [2 * 10**9]


def test_the_sentinel_that_runs_a_failover_is_not_the_primary(tmp_path: Path) -> None:
    incident, _ = incident_of(
        tmp_path, "# +try-failover master m 192.0.2.1 6379", "# +elected-leader master m 192.0.2.1 6379"
    )
    assert [leader.host for leader in incident.leaders] == ["192.0.2.1:6379"]


def test_groups_with_one_leader_each_are_not_said_to_have_kept_it(tmp_path: Path) -> None:
    incident, _ = incident_of(
        tmp_path, *(f"[INF] JetStream cluster new stream leader for 'A > {name}'" for name in "st")
    )
    assert (
        Wording(incident, RAFT, WallClock(0, "", False), [])
        .headline()
        .startswith("Onethrone found one leader for each of 2 groups")
    )


@pytest.mark.parametrize(
    ("line", "source"),
    [
        ("3/4/2031 10:00:00 AMI0304 10:00:00.100000       1 main.go:1] won", ""),
        ("host1 I0304 10:00:00.100000       1 main.go:1] won", "host1"),
        ("2031-03-04 17:00:00.100 ICT[1] 2031/03/04 10:00:00.100000 [INF] won", ""),
        ('cut"}{"level":"info","ts":"2031-03-04T10:00:00.1Z","msg":"won"}', ""),
        ("Tue, Mar 4 2031 10:00:00 am | 1:X 04 Mar 2031 10:00:00.100 # won", ""),
    ],
)
def test_a_viewer_puts_something_before_a_line(line: str, source: str) -> None:
    record = parse_record(line)
    assert (record.message, record.source) == ("won", source)
