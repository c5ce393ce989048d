"""A run is a known bug only with that bug's whole signature.

Each case takes the history of a real run that has the bug, and changes one fact, so that the same impact must have had
another cause.  tests/plugins/leases/test_with_a_lease.py does the same for the libraries of candidates.
"""

from __future__ import annotations

import copy
import gzip
from pathlib import Path
from typing import Any

import msgspec
import pytest

from onethrone.checker.history import read
from onethrone.checker.model.results import Result, ViolationRecord
from onethrone.checker.model.schema import Reconfigure
from onethrone.checker.verdict import check
from onethrone.harness.report.next_steps import known_finding
from onethrone.harness.results.timeline.membership import RecordedChange
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.harness.results.timeline.transitions import ServerTransition
from onethrone.plugins.known_bugs.finding_signatures import SignatureEvidence, reuses_timeline
from tests.checker.history_builder import SETTINGS, HistoryBuilder, partition
from tests.checker.primary_builder import LOCK, PrimaryHistoryBuilder
from tests.plugins.known_bugs.changes import SECOND_NS, Change, fault, title_of, update, violations
from tests.support.paths import RECORDED

FAILURE_MODE = "entering failure mode due to I/O error"


def recorded(name: str, folder: Path, *edits: tuple[str, str]) -> SignatureEvidence:
    history = gzip.decompress((RECORDED / f"{name}.jsonl.gz").read_bytes()).decode()
    for old, new in edits:
        assert old in history
        history = history.replace(old, new)
    (folder / "history.jsonl").write_text(history)
    return SignatureEvidence(check(folder), Timeline.of(read(folder)))


def written(builder: HistoryBuilder, folder: Path) -> SignatureEvidence:
    return SignatureEvidence(builder.check(folder), Timeline.of(builder.ops))


def states(host: str, since_s: float, until_s: float, **fields: Any) -> Change:
    def change(run: SignatureEvidence) -> None:
        for state in run.timeline.between(host, round(since_s * 1e9), round(until_s * 1e9)):
            update(state, **fields)

    return change


def error(signature: str, /, **fields: Any) -> Change:
    return lambda run: update(next(one for one in run.verdict.reported_errors if signature in one.signature), **fields)


def later_writes_are_lost(run: SignatureEvidence) -> None:
    """The lost writes are the last ones of the run."""
    last = [op for op in range(20_000) if run.timeline.acknowledged_at([op])][-3:]
    violations("lost-write", ops=last)(run)


def restart(host: str, at_s: float) -> Change:
    def change(run: SignatureEvidence) -> None:
        run.timeline.transitions[host].append(ServerTransition(host, round(at_s * 1e9), 0, "starting"))
        run.timeline.transitions[host].sort(key=lambda state: state.time)

    return change


def no_restarts(run: SignatureEvidence) -> None:
    for host, own in run.timeline.transitions.items():
        run.timeline.transitions[host] = [state for state in own if state.role != "starting"]


def leaders_stay(run: SignatureEvidence) -> None:
    for leadership in run.timeline.leaderships:
        leadership.ended_by = None


def every_server_campaigns_in_every_term(run: SignatureEvidence) -> None:
    for own in run.timeline.transitions.values():
        for term, state in enumerate(own):
            state.candidate_epoch = term


def writes_are_lost_at(at_s: float) -> Change:
    """The lost write is the first one that was acknowledged after this time."""

    def change(run: SignatureEvidence) -> None:
        later = (op for op in range(20_000) if max(run.timeline.acknowledged_at([op]), default=0) > at_s * 1e9)
        violations("lost-write", ops=[next(later)])(run)

    return change


def leaders_are(host: str) -> Change:
    def change(run: SignatureEvidence) -> None:
        for leadership in run.timeline.leaderships:
            leadership.host = host

    return change


OTHER_CAUSES: dict[str, dict[str, Change]] = {
    "stale-zxid": {
        "the writes were lost long after that election": later_writes_are_lost,
        "only some servers lack the writes": violations("lost-write", numbers={"lost": 24, "diverged": 1}),
        "the winner had the highest zxid": states("n3", 11, 19, last_zxid=0x20000001B),
        "the winner had not stored the new epoch": states("n3", 10, 18.88, current_epoch=1),
    },
    "unsynced-epoch": {
        "a kill lost the epoch": fault("f2", type="kill"),
        "the power cut took another file": fault(
            "f2", evidence={"n1": {"lost_files": 1, "files": ["version-2/log.1"]}}
        ),
        "another server lost the epoch": violations("epoch-not-stored", servers=["n2"]),
        "another epoch was lost": violations("epoch-not-stored", numbers={"epoch": 1}),
        "the epoch was lost before the power cut": violations("epoch-not-stored", time=12 * SECOND_NS),
    },
    "empty-log": {
        "no power cut damaged the log": fault("f4", type="kill"),
        "the power cut took another file": fault(
            "f4", evidence={"n1": {"lost_files": 1, "files": ["version-2/snapshot.0"]}}
        ),
        "a fault truncated a file": fault("f3", effects=[{"data": ["n1"]}]),
        "loading failed with another error": error("EOFException", signature="IOException in loading the database"),
        "another server cannot start": violations("cannot-start", servers=["n2"]),
        "the server rejoined after the power cut": states("n1", 35, 60, phase="broadcast"),
    },
    "backoff": {
        "TCP had not backed off": fault("f1", stop_evidence={}),
        "no leader came after TCP's retry": violations("no-leader", numbers={"deadline_s": 9, "recovered_s": 95}),
        "no leader ever came": violations("no-leader", numbers={"deadline_s": 9}),
    },
    "etcd-swapped-addresses": {
        "the servers got fresh addresses": fault("f59", parameters={"address": "fresh"}),
        "a server whose name was right won the term too": violations("two-leaders", servers=["n1", "n2"]),
        "the two leaders came long after the swap": violations("two-leaders", time=30 * SECOND_NS),
    },
    "etcd-outdated-candidates": {
        "the majority had a vote to spare": violations("no-leader", servers=["n2", "n3", "n4", "n5"]),
        "each server kept starting elections, as if no votes arrived": every_server_campaigns_in_every_term,
        "n5 hung, and never started an election": states("n5", 13, 29, candidate_epoch=None),
        "n5 had restarted": restart("n5", 19),
        "a server that had kept starting elections won": leaders_are("n2"),
        "nobody won": lambda run: run.timeline.leaderships.clear(),
        "pre-vote was on": lambda run: run.timeline.settings.update(pre_vote=True),
        "pre-vote was the default": lambda run: run.timeline.settings.update(version="3.5.0"),
    },
    "out-of-order": {
        "another server failed to synchronize": error("syncWithLeader", hosts=["n1"]),
        "the synchronization failed afterward": error("syncWithLeader", time=70 * SECOND_NS),
    },
    "out-of-order-elected": {
        "the next leader lacks the writes too": violations("lost-write", servers=["n1", "n2"]),
        "it had restarted, and so read its whole log, before it won": restart("n1", 65.5),
        "it had the writes without a replay": violations("lost-write", time=68 * SECOND_NS),
        "the writes were lost long after that election": later_writes_are_lost,
    },
    "out-of-order-replayed": {
        "a server that never replayed such a log lacks the writes too": violations("lost-write", servers=["n1", "n2"]),
        "the writes were missing before the replay": violations("lost-write", time=40 * SECOND_NS),
        "the writes were acknowledged long after the failed sync": writes_are_lost_at(30),
        "the writes were acknowledged after the replay": later_writes_are_lost,
    },
    "out-of-order-spread": {
        "the corrupted server's snapshot went to another server": states("n1", 43, 46, phase="election"),
        "the writes were acknowledged after the replay": later_writes_are_lost,
        "the writes were missing before that snapshot": violations("lost-write", time=42 * SECOND_NS),
    },
    "nats-votes": {"no leader had stepped down": leaders_stay},
    "forgets-term": {"the terms fell without a restart": no_restarts},
    "two-removals": {
        "the leader reached the removed servers": fault("p", links={}),
        "the writes were lost long after the partition": later_writes_are_lost,
    },
    "nomad-handover": {
        "the leader restarted after the handover": restart("n1", 17),
        "its disk hung": fault("f7", effects=[{"disk": ["n1"]}]),
    },
    "hung-sync": {
        "the disk of a follower hung": fault("f1", effects=[{"disk": ["n1"]}]),
        "another candidate logged the error": error("my lease is gone", hosts=[]),
    },
}


@pytest.mark.slow
@pytest.mark.parametrize("name", OTHER_CAUSES)
def test_the_same_impact_with_another_cause_is_no_known_bug(name: str, tmp_path: Path) -> None:
    original = recorded(name, tmp_path)
    assert title_of(original) is not None
    for label, change in OTHER_CAUSES[name].items():
        run = SignatureEvidence(copy.deepcopy(original.verdict), Timeline.of(read(tmp_path)))
        change(run)
        assert title_of(run) is None, label


@pytest.mark.parametrize(("version", "is_known"), [("3.8.0", True), ("3.9.3", False)])
def test_a_bug_is_not_named_in_a_release_in_which_it_was_never_seen(
    version: str, is_known: bool, tmp_path: Path
) -> None:
    run = recorded("stale-zxid", tmp_path, ('"settings":{', f'"settings":{{"version":"{version}",'))
    assert (title_of(run) is not None) == is_known


def add(run: SignatureEvidence, guarantee: str, code: str, servers: list[str], at_s: float, **fields: Any) -> None:
    violation = ViolationRecord(guarantee, "", [1, 2], servers, [], round(at_s * 1e9), code=code, **fields)
    run.verdict.results.append(Result(guarantee, False, [violation]))


@pytest.mark.parametrize(("epoch", "other_guarantee"), [(2, ""), (3, "stored")])
def test_two_leaders_follow_from_a_power_cut_only_in_the_epoch_that_it_took(
    epoch: int, other_guarantee: str, tmp_path: Path
) -> None:
    run = recorded("unsynced-epoch", tmp_path)
    add(run, "unique-leader", "two-leaders", ["n2", "n3"], 20, numbers={"epoch": epoch}, severity="critical")
    finding = known_finding(run.verdict, run.timeline)
    assert finding is not None
    assert ("power cut" in finding.title, finding.other_guarantee) == (True, other_guarantee)


def test_writes_that_were_lost_long_after_a_forgotten_term_are_not_put_down_to_it(tmp_path: Path) -> None:
    run = recorded("forgets-term", tmp_path)
    later_writes_are_lost(run)
    finding = known_finding(run.verdict, run.timeline)
    assert finding is not None
    assert finding.other_guarantee not in ("", "durability")


def test_errors_of_a_known_bug_do_not_explain_a_failure(tmp_path: Path) -> None:
    run = recorded("hung-sync", tmp_path)
    add(run, "failover", "failover-timeout", ["n4"], 45)
    assert title_of(SignatureEvidence(msgspec.structs.replace(run.verdict, valid=False), run.timeline)) is None


@pytest.mark.parametrize(
    ("server", "group", "epoch", "is_known"),
    [("n1", "a", 7, True), ("n2", "a", 7, False), ("n1", "b", 7, False), ("n1", "a", 8, False)],
)
def test_nats_votes_twice_only_for_the_vote_that_it_did_not_store(
    server: str, group: str, epoch: int, is_known: bool, tmp_path: Path
) -> None:
    run = written(HistoryBuilder(system="nats", settings=SETTINGS | {"version": "2.9.10"}), tmp_path)
    add(run, "stored", "vote-not-stored", ["n1"], 5, group="a", numbers={"epoch": 7})
    add(run, "votes", "double-vote", [server], 6, group=group, numbers={"epoch": epoch})
    assert title_of(run) == ("NATS 2.9.10 elects two leaders in a term" if is_known else None)


@pytest.mark.parametrize(
    ("servers", "is_known"),
    [(["n2", "n3"], True), (["n1", "n2"], False), (["n1", "n2", "n3"], False)],
    ids=["only new members are left", "an original member could win", "everybody is there"],
)
def test_only_new_members_that_are_a_bare_majority_count_themselves_twice(
    servers: list[str], is_known: bool, tmp_path: Path
) -> None:
    builder = HistoryBuilder(system="pysyncobj", settings=SETTINGS | {"version": "0.3.7"})
    run = written(builder, tmp_path)
    for host in ("n2", "n3"):
        run.timeline.membership_history.changes[host] = RecordedChange(
            Reconfigure(host, "add-voter", host), 1, SECOND_NS, "ok"
        )
    add(run, "convergence", "no-leader", servers, 9, since=5 * SECOND_NS)
    assert (title_of(run) is not None) == is_known


@pytest.mark.parametrize(
    ("fault_type", "host", "last_line", "is_known"),
    [
        ("disk-full", "n1", "record 50 with index 677 skips past expected index 27", True),
        ("disk-full", "n1", "record 25 advances commit index to 14 but last log index is 13", True),
        ("disk-full", "n1", "Parsing raft header failed", False),
        ("disk-full", "n2", "record 50 with index 677 skips past expected index 27", False),
        ("disk-failing", "n1", "record 50 with index 677 skips past expected index 27", False),
    ],
)
def test_ovsdb_has_a_gap_in_its_log_only_after_its_own_disk_was_full(
    fault_type: str, host: str, last_line: str, is_known: bool, tmp_path: Path
) -> None:
    builder = HistoryBuilder(3, system="ovsdb")
    builder.elect("n3", epoch=1, at=0.5)
    builder.phase("storm", at=1.5)
    builder.fault("f1", fault_type, [{"disk": [host]}], begin=2, end=5)
    builder.add("n1", "info", "stopped", {"how": "exit", "code": 0, "asked": "stop"}, at=8)
    for at in range(9, 99, 10):
        builder.started("n1", at=at)
        builder.add("n1", "info", "stopped", {"how": "exit", "code": 1, "last_lines": [last_line]}, at=at + 0.1)
    builder.phase("end", at=90)
    builder.end(at=100)
    run = written(builder, tmp_path)
    assert run.violations("cannot-start")
    assert (title_of(run) is not None) == is_known


@pytest.mark.parametrize(
    ("full_host", "damaged_host", "cause", "is_known"),
    [
        ("n1", "n2", "Unreasonable length = 257490944", True),
        ("n2", "n2", "Unreasonable length = 257490944", False),
        ("n1", "n1", "Unreasonable length = 257490944", False),
        ("n1", "n2", "No snapshot found", False),
    ],
)
def test_zookeeper_misreads_a_partial_record_only_after_its_own_disk_was_full(
    full_host: str, damaged_host: str, cause: str, is_known: bool, tmp_path: Path
) -> None:
    builder = HistoryBuilder(3, system="zookeeper")
    builder.elect("n3", epoch=1, at=0.5)
    builder.fault("f1", "disk-full", [{"disk": [full_host]}], begin=2, end=5)
    builder.fault("f2", "bitflip", [{"data": [damaged_host]}], begin=6, end=7)
    run = written(builder, tmp_path)
    add(run, "no-crash", "cannot-start", ["n1"], 80)
    violations("cannot-start", message=f"Unable to load database on disk: java.io.IOException: {cause}")(run)
    assert (title_of(run) is not None) == is_known


@pytest.mark.parametrize(
    ("server", "restarts", "is_known"), [("n1", False, True), ("n2", False, False), ("n1", True, False)]
)
def test_nats_stays_out_only_on_the_server_that_disabled_jetstream_and_until_it_restarts(
    server: str, restarts: bool, is_known: bool, tmp_path: Path
) -> None:
    builder = HistoryBuilder(3, system="nats", settings=SETTINGS | {"version": "2.12.4"})
    builder.elect("n3", epoch=1, at=0.5)
    builder.fault("f1", "disk-full", [{"disk": ["n1"]}], begin=2, end=5)
    line = "JetStream out of resources, will be DISABLED"
    builder.add("n1", "info", "complaint", {"signature": line, "line": line}, at=3)
    run = written(builder, tmp_path)
    add(run, "convergence", "not-following", [server], 80)
    if restarts:
        restart("n1", 10)(run)
    assert (title_of(run) is not None) == is_known


def log_error(builder: HistoryBuilder, host: str, line: str, at_s: float) -> None:
    builder.add(host, "info", "complaint", {"signature": line, "line": line}, at=at_s)


@pytest.mark.parametrize(
    ("fault_type", "host", "line", "logged_s", "is_known"),
    [
        ("disk-full", "n1", FAILURE_MODE, 12, True),
        ("disk-failing", "n1", FAILURE_MODE, 12, True),
        ("disk-full", "n1", "|ERR|x", 12, False),
        ("disk-slow", "n1", FAILURE_MODE, 12, False),
        ("disk-full", "n2", FAILURE_MODE, 12, False),
        ("disk-full", "n1", FAILURE_MODE, 5, False),
        ("disk-full", "n1", FAILURE_MODE, 95, False),
    ],
)
def test_ovsdb_stays_out_only_after_its_own_disk_made_it_enter_failure_mode(
    fault_type: str, host: str, line: str, logged_s: float, is_known: bool, tmp_path: Path
) -> None:
    builder = HistoryBuilder(3, system="ovsdb")
    builder.elect("n3", epoch=1, at=0.5)
    log_error(builder, "n2", line, 3)
    builder.fault("f1", fault_type, [{"disk": [host]}], begin=10, end=15)
    log_error(builder, "n1", line, logged_s)
    run = written(builder, tmp_path)
    add(run, "convergence", "not-following", ["n1"], 80)
    assert (title_of(run) is not None) == is_known


@pytest.mark.parametrize(
    ("logged_s", "leader", "elected_s", "is_known"),
    [
        (12, "n1", 30, True),
        (5, "n1", 30, False),
        (35, "n1", 30, False),
        (12, "n2", 30, False),
        (12, "n1", 16, False),
        (12, "n1", 60, False),
    ],
    ids=["known", "error before the fault", "error after the election", "never led", "led too early", "led too late"],
)
def test_a_partial_record_loses_writes_only_if_its_server_then_leads(
    logged_s: float, leader: str, elected_s: float, is_known: bool, tmp_path: Path
) -> None:
    builder = HistoryBuilder(3, system="zookeeper")
    builder.elect("n3", epoch=1, at=0.5)
    builder.fault("f1", "disk-full", [{"disk": ["n1"]}], begin=10, end=15)
    log_error(builder, "n1", "Util: Last transaction was partial.", logged_s)
    builder.create(1, at=20)
    builder.elect(leader, epoch=2, at=elected_s)
    run = written(builder, tmp_path)
    add(run, "durability", "lost-write", ["n1", "n2", "n3"], 50)
    violations("lost-write", ops=[op.index for op in builder.ops])(run)
    assert (title_of(run) is not None) == is_known


@pytest.mark.parametrize(("follows_s", "is_known"), [(58, True), (90, False), (None, False)])
def test_a_member_waited_for_tcp_if_it_followed_again_by_the_next_retry(
    follows_s: float | None, is_known: bool, tmp_path: Path
) -> None:
    builder = HistoryBuilder(3, system="zookeeper")
    builder.elect("n3", epoch=1, at=0.5)
    builder.fault("f1", "partition", partition("n2", "n1 n3"), begin=5, end=35)
    builder.ops[-1].value["evidence"] = {"n2": {"silent_ms": {"10.0.0.3:3888": 22_000}}}
    builder.state("n2", at=6)
    if follows_s:
        builder.follow("n2", "n3", 1, at=follows_s)
    run = written(builder, tmp_path)
    add(run, "convergence", "not-following", ["n2"], 44)
    violations("not-following", since=35 * 10**9, numbers={"deadline_s": 9})(run)
    assert (title_of(run) is not None) == is_known


@pytest.mark.parametrize(("written_s", "is_known"), [(10.5, True), (16, False)])
def test_a_digest_mismatch_is_known_only_for_the_writes_made_while_syncs_failed(
    written_s: float, is_known: bool, tmp_path: Path
) -> None:
    builder = HistoryBuilder(3, system="zookeeper")
    builder.elect("n3", epoch=1, at=0.5)
    builder.fault("f1", "disk-failing", [{"disk": ["n1"]}], begin=10, end=15)
    builder.create(1, at=written_s)
    log_error(builder, "n1", "digest mismatch", 20)
    builder.elect("n1", epoch=2, at=25)
    run = written(builder, tmp_path)
    add(run, "durability", "lost-write", ["n1", "n2", "n3"], 50)
    violations("lost-write", ops=[op.index for op in builder.ops])(run)
    assert (title_of(run) is not None) == is_known


@pytest.mark.parametrize(
    ("host", "failed_s", "restarts", "is_known"),
    [
        ("n3", 10, False, True),
        ("sentinel1", 10, False, False),
        ("n1", 10, False, False),
        ("n3", 30, False, False),
        ("n3", 10, True, False),
    ],
    ids=["known", "on a Sentinel", "on a replica", "after the outage began", "restarted since"],
)
def test_redis_refuses_writes_only_after_the_primarys_own_sync_failed(
    host: str, failed_s: float, restarts: bool, is_known: bool, tmp_path: Path
) -> None:
    builder = HistoryBuilder(3, system="redis-sentinel")
    builder.elect("n3", epoch=1, at=0.5)
    builder.fault("f1", "disk-failing", [{"disk": ["n3"]}], begin=failed_s, end=failed_s + 5)
    builder.end(at=60)
    run = written(builder, tmp_path)
    fault("f1", effects=[{"disk": [host]}])(run)
    add(run, "availability", "not-serving", ["n1", "n2", "n3"], 50, since=20 * SECOND_NS)
    violations("not-serving", message="clients got 'MISCONF' (232 times)")(run)
    if restarts:
        restart("n3", 17)(run)
    assert (title_of(run) is not None) == is_known


@pytest.mark.parametrize(
    ("replicas", "new_timeline", "has_followed", "epoch_setting", "is_known"),
    [
        pytest.param(["n1"], 2, False, "check_timeline", True, id="the old primary"),
        pytest.param(["n3"], 2, False, "check_timeline", True, id="a replica of the old primary"),
        pytest.param(["n1"], 3, False, "check_timeline", False, id="a new timeline ID"),
        pytest.param(["n1"], 2, True, "check_timeline", False, id="it had already followed the new primary"),
        pytest.param(["n4"], 2, False, "check_timeline", False, id="it never had that timeline"),
        pytest.param(["n1", "n4"], 2, False, "check_timeline", False, id="one of two never had that timeline"),
        pytest.param(["n1"], 2, False, "", False, id="the setting that prevents it is on"),
    ],
)
def test_a_replica_is_stuck_on_a_reused_timeline_only_if_it_had_that_timeline(
    replicas: list[str], new_timeline: int, has_followed: bool, epoch_setting: str, is_known: bool, tmp_path: Path
) -> None:
    ensemble = {"n3": {"sid": 3}, "n4": {"sid": 4}}
    builder = PrimaryHistoryBuilder(run={"ensemble": ensemble}, epoch_setting=epoch_setting, **LOCK)
    builder.add("n1", "info", "state", {"role": "LEADING", "established": True, "epoch": 2}, at=0.9)
    builder.streams("n3", "n1", 2)
    builder.kill("n1", 10, 20)
    builder.add("n2", "info", "state", {"role": "LEADING", "established": True, "epoch": new_timeline}, at=14)
    if has_followed:
        builder.streams(replicas[0], "n2", 21)
    run = written(builder.finish(), tmp_path)
    violation = ViolationRecord("convergence", "", [1, 2], replicas, [], 50 * SECOND_NS, code="not-following")
    assert reuses_timeline(violation, run) == is_known


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "edit", "title"),
    [
        ("zookeeper-full-disk", (), "ZooKeeper loses writes after its disk was full"),
        ("zookeeper-full-disk", ("Last transaction was partial", "Another error"), None),
        ("zookeeper-full-disk", ("disk-full", "disk-slow"), None),
        ("redis-failed-sync", (), "Redis refuses all writes after one failed sync"),
        ("redis-failed-sync", ("MISCONF", "READONLY"), None),
        ("redis-failed-sync", ("disk-failing", "disk-slow"), None),
    ],
)
def test_a_disk_bug_needs_both_its_fault_and_its_error(
    name: str, edit: tuple[str, str], title: str | None, tmp_path: Path
) -> None:
    run = recorded(name, tmp_path, *filter(None, [edit]))
    assert run.verdict.valid is False
    assert title_of(run) == title
