"""What `import` prints by default is short and true, and keeps any cause.  All lines here are made up."""

from __future__ import annotations

import tomllib
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from onethrone.harness.systems import registry
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.reports import HostTime, StateReport
from onethrone.plugins.incidents.analysis.summarize import summarize_history
from onethrone.plugins.incidents.analysis.summary_file import Incident
from onethrone.plugins.incidents.importer import guess
from onethrone.plugins.incidents.report.terminal_text import brief
from tests.plugins.incidents.importer.logs import import_texts
from tests.support.paths import ROOT

OLD = "a1" * 20
LAYOUTS = {
    "sentinel": "3:X 09 Jun 2031 {}.000 # {}",
    "replica": "3:S 09 Jun 2031 {}.000 * {}",
    "primary": "3:M 09 Jun 2031 {}.000 * {}",
    "klog": "I0609 {}.000000       1 leaderelection.go:1] {}",
    "python": "2031-06-09 {},000 {}",
    "plain": "2031-06-09T{}.000Z {}",
}


class Result(NamedTuple):
    incident: Incident
    text: str
    faults: list[dict[str, Any]]

    @property
    def leaders(self) -> list[tuple[str, int | None]]:
        return [(leader.host, leader.epoch) for leader in self.incident.leaders]


def log(layout: str, *lines: str) -> str:
    """A log from lines such as "01:30 message", which begin with the minute and the second."""
    return "".join(LAYOUTS[layout].format(f"10:{line[:5]}", line[6:]) + "\n" for line in lines)


def imported(folder: Path, **logs: str) -> Result:
    result = import_texts(folder, logs)
    incident, schedule = summarize_history(result.folder), result.folder / "schedule.toml"
    guess.write(result.folder, incident)
    faults = tomllib.loads(schedule.read_text())["fault"] if schedule.exists() else []
    return Result(incident, brief(result.folder, result.verdict, incident), faults)


def test_the_walk_through_shows_the_real_output(tmp_path: Path) -> None:
    logs = {path.stem: path.read_text() for path in sorted((ROOT / "examples/incident").glob("*.log"))}
    lines = imported(tmp_path, **logs).text.splitlines()
    assert "\n".join(lines[:-1]) in (ROOT / "docs/incidents.md").read_text()


def test_many_gaps_take_few_lines_and_keep_each_cause(tmp_path: Path) -> None:
    lines = []
    for minute in range(0, 50, 5):
        error = "is forbidden" if minute == 15 else "context deadline exceeded"
        lines += [
            f"{minute:02}:30 successfully acquired lease ns/x",
            f"{minute + 4:02}:58 error retrieving resource lock ns/x: {error}",
            f"{minute + 4:02}:59 failed to renew lease ns/x: timed out",
        ]
    text = imported(tmp_path, a=log("klog", *lines)).text
    assert (len(text.splitlines()) <= 12, "denied a access" in text, "service timed out" in text) == (True,) * 3


def test_a_file_that_was_not_read_is_the_main_caveat(tmp_path: Path) -> None:
    text = imported(tmp_path, a=log("klog", "00:00 successfully acquired lease ns/x"), notes="call Sam\n").text
    assert "notes.log" in text.partition("  Caveat  ")[2].splitlines()[0]


@pytest.mark.parametrize(
    ("lines", "has_led"),
    [
        ([], False),
        (["00:30 +sdown master m 192.0.2.1 6379"], False),
        (["00:05 +sdown master m 192.0.2.1 6379", "00:06 +odown master m 192.0.2.1 6379 #quorum 1/1"], False),
        (["00:05 +sdown master m 192.0.2.1 6379", "00:49 Sentinel ID is c3"], False),
        (["00:05 +sdown master m 192.0.2.1 6379", "00:09 -sdown master m 192.0.2.1 6379"], True),
        (["00:01 +slave slave 192.0.2.5:6379 192.0.2.5 6379 @ m 192.0.2.1 6379"], True),
    ],
)
def test_an_address_that_never_answered_never_led(tmp_path: Path, lines: list[str], has_led: bool) -> None:
    first, second = "00:00 +monitor master m 192.0.2.1 6379 quorum 1", "00:50 +monitor master m 192.0.2.2 6379 quorum 1"
    result = imported(tmp_path, a=log("sentinel", first, *lines, second))
    assert (("192.0.2.1:6379", None) in result.leaders, bool(result.incident.gaps)) == (has_led, has_led)
    assert has_led or (result.faults, "found no response from 192.0.2.1:6379" in result.text) == ([], True)


def test_a_primary_that_was_watched_for_long_has_answered(tmp_path: Path) -> None:
    lines = "00:00 +monitor master m 192.0.2.1 6379", "09:00 +sdown master m 192.0.2.1 6379"
    result = imported(tmp_path, a=log("sentinel", *lines, "12:00 +monitor master m 192.0.2.2 6379"))
    assert [gap.old_leader for gap in result.incident.gaps] == ["192.0.2.1:6379"]


@pytest.mark.parametrize(("answers", "fault_types"), [(False, []), (True, ["kill"])])
def test_a_peer_that_never_answered_is_no_fault(tmp_path: Path, answers: bool, fault_types: list[str]) -> None:
    lines = [
        "00:00 initial configuration: index=4 servers=[{Suffrage:Voter ID:x Address:192.0.2.9:8300}]",
        "00:01 election won: term=3 tally=2",
        *["00:02 pipelining replication: peer={Voter x 192.0.2.9:8300}"] * answers,
        "00:08 failed to heartbeat to: error=dial tcp 192.0.2.9:8300: connect: connection refused",
        "03:00 updating configuration: command=RemoveServer server-id=x",
    ]
    text = log("plain", *(f"{line[:5]} [INFO]  agent.server.raft: {line[6:]}" for line in lines))
    assert [fault["type"] for fault in imported(tmp_path, a=text).faults] == fault_types


@pytest.mark.parametrize(
    ("text", "least_s"),
    [
        (log("klog", "05:00 Failed to update lock: /namespaces/ns/leases/x: connection refused"), 12),
        (log("klog", "05:00 error retrieving resource lock ns/x: context deadline exceeded"), 12),
        (log("klog", *(f"0{at} error retrieving resource lock ns/x: EOF" for at in ("3:30", "4:15", "5:00"))), 90),
    ],
)
def test_a_guessed_fault_outlasts_the_retries(tmp_path: Path, text: str, least_s: int) -> None:
    (fault,) = imported(tmp_path, a=text + log("klog", "05:00 failed to renew lease ns/x: timed out")).faults
    assert least_s < float(fault["for"][:-1]) < least_s + 10


def test_a_guessed_fault_outlasts_patroni_s_retries(tmp_path: Path) -> None:
    lines = "04:59 INFO: no action. I am (a), the leader with the lock", "05:00 ERROR: Error communicating with DCS"
    (fault,) = imported(tmp_path, a=log("python", *lines, "05:00 INFO: Demoting self (offline)")).faults
    assert float(fault["for"][:-1]) > 20


@pytest.mark.parametrize(
    ("line", "is_stated"),
    [
        ('2023-06-09T10:40:01Z    ERROR   setup   cannot go on {"error": "gone"}', True),
        ("2023-06-09T10:40:01Z        cannot go on", True),
        ("I0609 10:40:01.000000       1 main.go:1] the lease was renewed at 2023-06-09 10:39:40 +0000 UTC", True),
        ("last reply: Fri, 09 Jun 2023 10:39:40 GMT", True),
        ("I0609 10:40:01.000000       1 main.go:1] built on 2023-01-17T08:00:00Z", False),
    ],
)
def test_a_year_counts_anywhere_in_a_line_of_that_day(tmp_path: Path, line: str, is_stated: bool) -> None:
    text = log("klog", "00:00 successfully acquired lease ns/x", *[f"01:00 request {n}" for n in range(120)])
    assert ("2023-06-09 10:00:00" in imported(tmp_path, a=f"{text}{line}\n").text) == is_stated


@pytest.mark.parametrize("blanks", [" ", "  ", "    "])
def test_tabs_may_have_become_blanks(blanks: str) -> None:
    line = '2031-06-09T10:00:00.000Z\tinfo\traft/raft.go:7\ta1 became leader at term 3\t{"member": "a1"}'
    record = parse_record(line.replace("\t", blanks))
    assert (record.level, record.message, record.fields) == ("info", "a1 became leader at term 3", {"member": "a1"})
    assert parse_record("2031-06-09T10:00:00.000Z error while dialing").level is None


REPLICA = log(
    "replica",
    "09:45 Connection with master lost.",
    f"10:00 FAIL message received from {'c3' * 20} () about {OLD} ()",
    "10:01 Starting a failover election for epoch 8.",
    "10:31 Currently unable to failover: Failover attempt expired.",
    "11:01 Starting a failover election for epoch 9.",
    "11:02 Failover election won: I'm the new master.",
)


def test_a_replica_of_redis_cluster_wins_the_last_epoch(tmp_path: Path) -> None:
    result = imported(tmp_path, b=REPLICA)
    assert (result.leaders, f"suspected that {OLD}" in result.text) == ([("b", 9)], True)


def test_the_primaries_of_other_shards_are_no_predecessors(tmp_path: Path) -> None:
    others = {f"m{n}": log("primary", f"0{n}:00 Cluster state changed: ok") for n in (1, 2)}
    assert imported(tmp_path, b=REPLICA, **others).leaders == [("b", 9)]


@pytest.mark.parametrize(
    ("at", "line", "words"),
    [
        ("09:52", "[INFO]  agent.server.memberlist.lan: memberlist: Suspect oak has failed, no acks received", "oak"),
        ("10:04", "[INFO]  agent.server.serf.lan: serf: EventMemberFailed: oak 192.0.2.1", "oak"),
        ("09:58", "[WARN]  agent.server.raft: the frobnicator is stuck", "frobnicator"),
        ("09:58", "[INFO]  agent.server: member failed, marking health critical: member=oak", "oak"),
        ("05:00", "[WARN]  agent.server.raft: the frobnicator is stuck", ""),
        ("05:00", "[INFO]  agent.server.serf.lan: serf: EventMemberFailed: oak 192.0.2.1", ""),
    ],
)
def test_a_trouble_around_an_election_is_shown(tmp_path: Path, at: str, line: str, words: str) -> None:
    election = (
        '10:00 [INFO]  agent.server.raft: entering candidate state: node="Node at b:8300 [Candidate]" term=4',
        '10:01 [INFO]  agent.server.raft: entering leader state: leader="Node at b:8300 [Leader]"',
    )
    result = imported(tmp_path, b=log("plain", *sorted([f"{at} {line}", *election])))
    assert ([word for word in ("oak", "frobnicator") if word in result.text], result.faults) == (words.split(), [])


PROMOTION = (
    "00:01 INFO: promoted self to leader by acquiring session lock",
    "00:02 INFO: Lock owner: b; I am b",
    "00:02 INFO: updated leader lock during promote",
    "00:03 INFO: no action. I am (b), the leader with the lock",
)


@pytest.mark.parametrize("noise", [0, 250])
def test_a_promotion_is_one_leadership(tmp_path: Path, noise: int) -> None:
    lines = (*PROMOTION[:2], *(f"00:02 LOG:  restored segment {n}" for n in range(noise)), *PROMOTION[2:])
    assert imported(tmp_path, b=log("python", *lines)).leaders == [("b", None)]


def test_a_run_reads_a_promotion_as_one_leadership() -> None:
    reader = registry.log_format("patroni").reader("b")
    records = map(parse_record, log("python", *PROMOTION).splitlines())
    reports = [report for record in records for report in reader.read(record, HostTime())]
    assert [report.role for report in reports if isinstance(report, StateReport)] == ["LEADING"]


QUEUE = "[info] <0.7.0> queue 'q' in vhost '/':"
VERSIONS = {
    "Consul 0.6": ("2031/06/09 10:00:00 [INFO] raft: Node at b:8300 [Leader] entering Leader state", None),
    "KRaft 3.3": (
        "[2031-06-09 10:00:00,000] INFO [RaftManager nodeId=1] Completed transition to Leader(localId=1, epoch=5)",
        5,
    ),
    "MongoDB 3.4": ("2031-06-09T10:00:00.000+0000 I REPL     [Executor] transition to PRIMARY", None),
    "Patroni 1.6": ("2031-06-09 10:00:00,000 INFO: no action.  i am the leader with the lock", None),
    "RabbitMQ 3.9": (f"2031-06-09 10:00:00.000000+00:00 {QUEUE} candidate -> leader in term: 5 machine version: 1", 5),
    "Redis Cluster 3": ("3:S 09 Jun 10:00:00.000 # configEpoch set to 5 after successful failover", 5),
    "Valkey 8": ("3:S 09 Jun 2031 10:00:00.000 * Failover election won: I'm the new primary.", None),
    "Sentinel 2.8": ("[3] 09 Jun 10:00:00.000 # +switch-master m 192.0.2.1 6379 192.0.2.2 6379", None),
}


@pytest.mark.slow
@pytest.mark.parametrize("version", VERSIONS)
def test_the_oldest_wordings_that_the_docs_claim_show_a_leader(tmp_path: Path, version: str) -> None:
    line, epoch = VERSIONS[version]
    assert imported(tmp_path, b=f"{line}\n").leaders[-1][1] == epoch


def test_rabbitmq_s_lost_node_is_the_cause(tmp_path: Path) -> None:
    lines = [
        f"00:00 {QUEUE} detected a new leader {{q,rabbit@a}} in term 4",
        "10:00 [info] <0.8.0> node rabbit@a down: connection_closed",
        f"10:00 {QUEUE} Leader monitor down with noconnection, setting election timeout",
        f"10:01 {QUEUE} candidate -> leader in term: 5 machine version: 1",
    ]
    assert [gap.cause for gap in imported(tmp_path, b=log("plain", *lines)).incident.gaps] == ["disconnected"]


def test_a_reason_that_keeps_a_gap_open_is_shown(tmp_path: Path) -> None:
    lines = "00:00 INFO: Lock owner: None; I am b", "00:40 INFO: My wal position exceeds maximum replication lag"
    assert "replication lag" in imported(tmp_path, b=log("python", *lines)).text
