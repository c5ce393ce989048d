"""`import` names only what the lines prove.  Each line that proves less than it seems to has a control beside it.

All logs are made up, in the wording of each system's source code.
"""

from __future__ import annotations

import json
import re
import tomllib
from pathlib import Path
from typing import NamedTuple

import pytest

from onethrone.plugins.incidents.analysis.summarize import summarize_history
from onethrone.plugins.incidents.analysis.summary_file import Incident
from onethrone.plugins.incidents.importer import guess
from onethrone.plugins.incidents.report.terminal_text import brief
from tests.plugins.incidents.importer.logs import import_texts

PATRONI = "2031-05-06 08:{},010 {}"
KAFKA = "2031-05-06 08:{} INFO  [kafka-7-raft-io-thread] KafkaRaftClient:100 - [RaftManager id=7] {}"
KLOG = "E0506 08:{}.000000       1 leaderelection.go:1] {}"
MONGODB = "2031-05-06T08:{}.000+0000 I  REPL     [conn1] {}"
PLAIN = "2031-05-06T08:{}.000Z {}"
NATS = "[7] 2031/05/06 08:{}.000000 [WRN] {}"


class Result(NamedTuple):
    incident: Incident
    text: str
    faults: list[str]

    @property
    def causes(self) -> list[str]:
        return [gap.cause for gap in self.incident.gaps]


def log(layout: str, *lines: str) -> str:
    """A log from lines such as "01:30 message".  A line without a minute and a second is a part of a stack trace."""
    dated = [layout.format(line[:5], line[6:]) if re.match(r"\d\d:\d\d ", line) else line for line in lines]
    return "\n".join(dated) + "\n"


def imported(folder: Path, **logs: str) -> Result:
    result = import_texts(folder, logs)
    incident, schedule = summarize_history(result.folder), result.folder / "schedule.toml"
    guess.write(result.folder, incident)
    faults = tomllib.loads(schedule.read_text())["fault"] if schedule.exists() else []
    return Result(incident, brief(result.folder, result.verdict, incident), [fault["type"] for fault in faults])


# ---- Patroni: why a primary lost its lock ----------------------------------------------------------------------------

LEADS = "INFO: no action. I am (a), the leader with the lock"
HEARTBEATS = (f"00:00 {LEADS}", f"00:10 {LEADS}", f"00:20 {LEADS}")
KEY_NOT_FOUND = "etcd.EtcdKeyNotFound: Key not found : /service/books/leader"
RENEWAL_FAILED = "ERROR: failed to update leader lock"
DEADLINE = "patroni.utils.RetryFailedError: 'Exceeded retry deadline'"
ETCD_FAILED = "ERROR: Request to server http://192.0.2.9:2379 failed: "
DEMOTES = "INFO: demoting self because DCS is not accessible and I was a leader"

LOST_LOCKS = {
    "stall": ([KEY_NOT_FOUND, f"01:02 {RENEWAL_FAILED}"], "paused", ["pause"]),
    "stall, and a successor": (
        [
            "01:02 INFO: Lock owner: b; I am a",
            "01:02 INFO: Demoting self (immediate-nolock)",
            "01:04 INFO: demoting self because I do not have the lock and I was a leader",
        ],
        "paused",
        ["pause"],
    ),
    "stall, while PostgreSQL logs on": (
        ["2031-05-06 08:00:40.000 UTC [71] LOG:  checkpoint starting: time", f"01:02 {RENEWAL_FAILED}"],
        "paused",
        ["pause"],
    ),
    "stall that also broke a connection": (
        [
            f"01:02 {ETCD_FAILED}ProtocolError('Connection aborted.')",
            "01:02 ERROR: Our lease disappeared from Etcd. Will try to get a new one and retry attempt",
            f"01:02 {RENEWAL_FAILED}",
        ],
        "paused",
        ["pause"],
    ),
    "lock deleted, with no silence": ([KEY_NOT_FOUND, f"00:30 {RENEWAL_FAILED}"], "lock-lost", []),
    "lines left out": ([KEY_NOT_FOUND, f"50:30 {RENEWAL_FAILED}"], "lock-lost", []),
    "no reason": ([f"00:30 {RENEWAL_FAILED}"], "resigned", []),
    "another member times out": (
        [
            "00:29 WARNING: Request failed to b: GET http://192.0.2.2:8008/patroni (ReadTimeoutError('timed out'))",
            f"00:30 {RENEWAL_FAILED}",
        ],
        "resigned",
        [],
    ),
    "PostgreSQL times out": (
        ["00:29 ERROR: get_postgresql_status", DEADLINE, f"00:30 {RENEWAL_FAILED}"],
        "resigned",
        [],
    ),
    "DCS unreachable": (["00:40 ERROR: Error communicating with DCS", f"00:40 {DEMOTES}"], "store-lost", ["partition"]),
    "DCS unreachable after a silence": (
        ["01:02 ERROR: Error communicating with DCS", f"01:02 {DEMOTES}"],
        "store-lost",
        ["partition"],
    ),
    "DCS refuses an old Patroni": (
        [f"00:30 {ETCD_FAILED}MaxRetryError('[Errno 111] Connection refused')", f"00:39 {RENEWAL_FAILED}"],
        "store-lost",
        ["refuse"],
    ),
    "DCS fails, in a trace without its first line": (
        ["etcd.EtcdConnectionFailed: No more machines in the cluster", f"01:02 {RENEWAL_FAILED}"],
        "store-lost",
        ["partition"],
    ),
    "DCS slow": (["00:39 ERROR: ", DEADLINE, f"00:40 {RENEWAL_FAILED}"], "store-slow", ["slow-store"]),
    "DCS times out": (
        [f"00:35 {ETCD_FAILED}ReadTimeoutError('Read timed out.')", f"00:40 {RENEWAL_FAILED}"],
        "store-slow",
        ["slow-store"],
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize(("lines", "cause", "faults"), LOST_LOCKS.values(), ids=LOST_LOCKS)
def test_the_lines_around_a_lost_lock_decide_its_cause(
    tmp_path: Path, lines: list[str], cause: str, faults: list[str]
) -> None:
    result = imported(tmp_path, a=log(PATRONI, *HEARTBEATS, *lines))
    assert (result.causes, result.faults) == ([cause], faults)


@pytest.mark.parametrize(
    "layout",
    [
        PATRONI,
        "May 06 08:{} db1 patroni[71]: {}",
        "books-0  | 2031-05-06 08:{},010 {}",
        '{{"asctime": "2031-05-06 08:{},010", "levelname": "INFO", "message": {}}}',
    ],
)
def test_a_stall_is_told_with_its_length_and_the_answer_of_the_store(tmp_path: Path, layout: str) -> None:
    lines = [*HEARTBEATS, KEY_NOT_FOUND, f"01:02 {RENEWAL_FAILED}"]
    if "asctime" in layout:
        lines = [line if line == KEY_NOT_FOUND else line[:6] + json.dumps(line.split(": ", 1)[1]) for line in lines]
    text = imported(tmp_path, a=log(layout, *lines)).text
    assert " logged nothing for 42.0 s, and its lock expired. The lock service was still responding." in text
    assert KEY_NOT_FOUND in text


def test_a_stall_is_found_although_a_replica_took_over_long_before_its_end(tmp_path: Path) -> None:
    follows = "INFO: no action. I am (b), a secondary, and following a leader (a)"
    replica = log(PATRONI, f"00:20 {follows}", "00:50 INFO: promoted self to leader by acquiring session lock")
    primary = log(PATRONI, *HEARTBEATS, KEY_NOT_FOUND, f"02:00 {RENEWAL_FAILED}")
    result = imported(tmp_path, a=primary, b=replica)
    assert (result.causes, result.faults) == (["paused"], ["pause"])


def test_a_single_failed_renewal_shows_no_primary_and_no_cause(tmp_path: Path) -> None:
    (gap,) = imported(tmp_path, a=log(PATRONI, f"00:00 {RENEWAL_FAILED}")).incident.gaps
    assert (gap.old_leader, gap.cause) == (None, "unknown")


def test_a_lost_dcs_is_named_although_failsafe_mode_kept_the_primary(tmp_path: Path) -> None:
    lines = "00:40 ERROR: Error communicating with DCS", "00:40 INFO: continue to run as a leader because failsafe mode"
    result = imported(tmp_path, a=log(PATRONI, *HEARTBEATS, *lines))
    assert (result.causes, '"Error communicating with DCS"' in result.text) == ([], True)


def test_a_long_loop_wait_is_no_silence(tmp_path: Path) -> None:
    lines = f"00:00 {LEADS}", f"00:40 {LEADS}", KEY_NOT_FOUND, f"01:20 {RENEWAL_FAILED}"
    assert imported(tmp_path, a=log(PATRONI, *lines)).causes == ["lock-lost"]


# ---- Patroni: a free lock is not always a missing primary ------------------------------------------------------------

FREE = "INFO: Lock owner: None; I am b"
LOSES_RACE = "INFO: following a different leader because i am not the healthiest node"
ALIVE = "WARNING: Primary (a) is still alive"
ROUNDS_WITH_A_PRIMARY = {
    "primary alive": [ALIVE, LOSES_RACE],
    "master alive": [FREE, "WARNING: Master (a) is still alive", LOSES_RACE],
    "paused": ["INFO: Lock owner: None; I am a", "INFO: PAUSE: continue to run as primary without lock"],
    "paused, and a renewal fails": [
        RENEWAL_FAILED,
        "INFO: PAUSE: continue to run as primary after failing to update leader lock in DCS",
    ],
}


def rounds(messages: list[str], count: int = 3) -> list[str]:
    """The messages, repeated every 10 seconds."""
    return [f"{number // 6:02}:{number % 6}0 {message}" for number in range(count) for message in messages]


@pytest.mark.slow
@pytest.mark.parametrize("messages", ROUNDS_WITH_A_PRIMARY.values(), ids=ROUNDS_WITH_A_PRIMARY)
def test_a_primary_that_is_seen_at_work_is_the_primary_throughout(tmp_path: Path, messages: list[str]) -> None:
    result = imported(tmp_path, db=log(PATRONI, *rounds(messages, 150)))  # more lines than the importer buffers
    assert [leader.until for leader in result.incident.leaders] == [None]
    assert (result.causes, result.faults) == ([], [])


def test_a_lagging_replica_that_sees_no_primary_has_none(tmp_path: Path) -> None:
    lagging = rounds(["INFO: My wal position exceeds maximum replication lag", LOSES_RACE])
    assert imported(tmp_path, b=log(PATRONI, *lagging)).text.startswith("b had no primary from 08:00:00")


def test_the_primary_is_lost_in_the_first_round_that_does_not_see_it(tmp_path: Path) -> None:
    lines = *rounds([FREE, ALIVE, LOSES_RACE]), f"00:30 {FREE}", f"00:30 {LOSES_RACE}"
    (gap,) = imported(tmp_path, b=log(PATRONI, *lines)).incident.gaps
    assert (gap.old_leader, gap.since) == ("a", 30 * 10**9)


def test_a_request_for_a_failover_during_an_outage_is_not_its_cause(tmp_path: Path) -> None:
    lines = f"00:00 {FREE}", "00:08 INFO: received failover request with leader=None candidate=b scheduled_at=None"
    assert imported(tmp_path, b=log(PATRONI, *lines)).causes == ["unknown"]


# ---- the other systems -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("message", "is_pre_vote"),
    [
        ("Election timed out before receiving sufficient vote responses to become candidate. Current epoch", True),
        ("Insufficient remaining votes to become candidate. Current epoch election state is EpochElection()", True),
        ("Insufficient remaining votes to become leader (rejected by [1, 2]). We will backoff", False),
        ("Election was not granted, transitioning to prospective", False),
    ],
)
def test_a_controller_that_wins_no_election_has_no_leader(tmp_path: Path, message: str, is_pre_vote: bool) -> None:
    result = imported(tmp_path, a=log(KAFKA, f"00:01 {message}", f"00:03 {message}"))
    assert result.text.startswith("server-7 had no leader from 08:00:01; Onethrone found no sign of a recovery")
    assert any(total.first.kind == "pre-vote-failed" for total in result.incident.symptoms) == is_pre_vote


KAFKA_FOLLOWS = "00:00 Completed transition to FollowerState(epoch=4, leader=2, voters=[]) from Unattached(epoch=4)"
KAFKA_CANNOT_CONNECT = "05:00 Error connecting to node ctl-2:9093 (id: 2 rack: null)"
KAFKA_LOOKS = "05:01 Completed transition to Unattached(epoch=5, voters=[]) from FollowerState(epoch=4, leader=2)"
LEASE = "00:00 successfully acquired lease ns/etcd-operator"
LEASE_ERROR = "05:00 error retrieving resource lock ns/etcd-operator: "
LEASE_LOST = "05:01 failed to renew lease ns/etcd-operator: timed out waiting for the condition"
MONGODB_LEADS = "00:00 election succeeded, assuming primary role in term 7"
MONGODB_FALLS = "05:01 transition to SECONDARY from PRIMARY"
RAFT_LEADS = "00:00 [INFO]  nomad.raft: election won: term=7 tally=2"
RAFT_FALLS = "05:01 [INFO]  nomad.raft: entering follower state"
NATS_LEADS = "00:00 Self is new JetStream cluster metadata leader"
NATS_FALLS = "05:01 JetStream cluster no metadata leader"
QUEUE = "[info] <0.7.0> queue 'q' in vhost '/':"

CAUSES = {
    "Kafka's controller resigns by itself": (
        KAFKA,
        [
            "00:00 Completed transition to Leader(localId=7, epoch=4) from CandidateState(epoch=4)",
            "05:00 Received user request to resign from the current epoch 4",
            "05:00 Completed transition to ResignedState(localId=7, epoch=4, voters=[]) from Leader(epoch=4)",
        ],
        ["resigned"],
    ),
    "Kafka has no route": (
        KAFKA,
        [KAFKA_FOLLOWS, KAFKA_CANNOT_CONNECT, "java.net.SocketException: Network is unreachable", KAFKA_LOOKS],
        ["unreachable"],
    ),
    "Kafka cannot resolve a name": (
        KAFKA,
        [KAFKA_FOLLOWS, KAFKA_CANNOT_CONNECT, "java.net.UnknownHostException: ctl-2", KAFKA_LOOKS],
        ["unresolved"],
    ),
    "client-go throttles itself": (
        KLOG,
        [LEASE, f"{LEASE_ERROR}client rate limiter Wait returned an error: context deadline exceeded", LEASE_LOST],
        ["resigned"],
    ),
    "client-go's lease is named after etcd": (
        KLOG,
        [LEASE, f'{LEASE_ERROR}leases.coordination.k8s.io "etcd-operator" not found', LEASE_LOST],
        ["resigned"],
    ),
    "the API server answers with an error": (
        KLOG,
        [LEASE, f"{LEASE_ERROR}etcdserver: leader changed", LEASE_LOST],
        ["store-error"],
    ),
    "the API server is gone": (
        KLOG,
        [LEASE, f"{LEASE_ERROR}dial tcp 192.0.2.9:6443: connect: no route to host", LEASE_LOST],
        ["store-lost"],
    ),
    "MongoDB declines a takeover": (
        MONGODB,
        [MONGODB_LEADS, "05:00 Not starting an election for a priority takeover, since we are not", MONGODB_FALLS],
        ["resigned"],
    ),
    "MongoDB is asked to step down": (
        MONGODB,
        [MONGODB_LEADS, "05:00 Attempting to step down in response to replSetStepDown command", MONGODB_FALLS],
        ["transferred"],
    ),
    "a handover of Raft fails": (
        PLAIN,
        [RAFT_LEADS, "05:00 [INFO]  nomad.raft: cannot transfer leadership to itself", RAFT_FALLS],
        ["resigned"],
    ),
    "one client of NATS is slow": (
        NATS,
        [NATS_LEADS, "05:00 192.0.2.7:4711 - cid:9 - Readloop processing time: 5s", NATS_FALLS],
        ["resigned"],
    ),
    "a route of NATS is slow": (
        NATS,
        [NATS_LEADS, "05:00 192.0.2.7:6222 - rid:9 - Readloop processing time: 5s", NATS_FALLS],
        ["paused"],
    ),
    "RabbitMQ finds its leader during its boot": (
        PLAIN,
        [f"00:00 {QUEUE} detected a new leader {{q,rabbit@b}} in term 4", "00:02 Server startup complete; 3 plugins"],
        [],
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize(("layout", "lines", "causes"), CAUSES.values(), ids=CAUSES)
def test_a_line_is_taken_only_for_what_it_proves(
    tmp_path: Path, layout: str, lines: list[str], causes: list[str]
) -> None:
    assert imported(tmp_path, a=log(layout, *lines)).causes == causes
