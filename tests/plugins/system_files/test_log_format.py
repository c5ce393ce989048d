"""Logs that no run wrote, read with the patterns of a file: the rules, and the formats of the catalog."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from onethrone.harness import UsageError
from onethrone.harness.systems import registry
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.logs.log_formats import LogFormat, ServerNames, Symptom
from onethrone.harness.systems.reports import (
    GroupCreated,
    HostTime,
    ProcessStarted,
    ProcessStopped,
    ReportedError,
    StateReport,
    UnreadableLine,
)
from onethrone.plugins.system_files import log_format, schema
from onethrone.plugins.system_files.patterns import JsonPattern, PatternSet, Text

LOGS = Path(__file__).parents[1] / "catalog" / "catalog_logs"
LEADS = "[patterns]\nleads = 'won (?P<epoch>\\d+)'\nfollows = 'joined'\nno_leader = 'campaigning'\n"


def load(folder: Path, text: str) -> LogFormat:
    (folder / "thing.toml").write_text(text)
    return registry.log_format(str(folder / "thing.toml"))


def read(system: LogFormat | str, log: str, identity: str = "me") -> list[Any]:
    reader = (log_format.built_in()[system] if isinstance(system, str) else system).reader(identity)
    records = [parse_record(line) for line in log.strip().splitlines()]
    return [
        each
        for record in records
        for each in reader.read(record, HostTime(wall_ns=record.time.ns if record.time else None))
    ]


def states_of(system: LogFormat | str, log: str, identity: str = "me") -> list[str]:
    """Each state in a few words.  An epoch that cannot prove a violation ends with `?`."""
    return [
        " ".join(str(part) for part in (each.group, each.role, each.leader, each.epoch) if part is not None)
        + "?" * bool(each.extra.get("epoch_inferred"))
        for each in read(system, log, identity)
        if isinstance(each, StateReport)
    ]


def reigns(system: LogFormat | str, log: str, identity: str = "me") -> list[str]:
    return [
        state.replace(f"LEADING {identity}", "leads")
        for state in states_of(system, log, identity)
        if "LEADING" in state
    ]


def symptoms(system: LogFormat | str, log: str) -> list[tuple[str, str | None]]:
    reports = (each for each in read(system, log) if isinstance(each, Symptom))
    return [(each.kind, each.peer) for each in reports if each.kind != "led-before"]  # see importer/test_excerpts.py


def recognized_by(log: str) -> set[str]:
    records = [parse_record(line) for line in log.strip().splitlines()]
    return {name for name, each in log_format.built_in().items() if any(map(each.recognizes, records))}


# ---- any file ----


def test_patterns_are_enough_for_an_import_and_not_for_a_run(tmp_path: Path) -> None:
    thing = load(tmp_path, LEADS)
    assert (thing.name, thing.run_as, thing.has_epochs) == ("thing", "", True)
    assert states_of(thing, "campaigning\nnoise\nwon 4") == ["LOOKING", "LEADING me 4"]
    assert [thing.recognizes(parse_record(line)) for line in ("won 4", "noise")] == [True, False]
    with pytest.raises(UsageError, match="start is missing"):
        schema.read(tmp_path / "thing.toml")
    assert load(tmp_path, f'start = "thingd"\n{LEADS}').run_as == str(tmp_path / "thing.toml")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            "start = 'x'\n[poll]\ncommand = 'x'\nleads = 'leader'",
            r"leads is missing.*\[poll\] only works with running servers",
        ),
        (f"{LEADS}[poll]\ncommand = 'x'", r"uses up those in \[patterns\]"),
        ("store = 'etcd'", "candidates for a lease"),
        (f"log_format = 'konsul'\n{LEADS}", "log_format: must be one of client-go, consul, "),
        (f"{LEADS}[imports]\nwriter = 'I am'", "writer: needs the named group `alias`"),
        (f"{LEADS}[imports]\nstarted = '(?P<version>.)'", "started: has an unknown named group 'version'"),
        (f"{LEADS}[imports.symptoms]\ntired = 'x'", "tired: unknown symptom"),
        (f"{LEADS}[imports.symptoms]\nstall = 3", "stall: must be a regular expression"),
        ("log_format = 'consul'\nimports = { symptoms = 3 }", "symptoms: must be a table"),
        ("log_format = 'consul'\npatterns = 3", "patterns: must be a table"),
    ],
)
def test_a_file_that_cannot_read_a_log_says_why(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        load(tmp_path, text)


def test_a_file_can_extend_a_built_in_format(tmp_path: Path) -> None:
    thing = load(tmp_path, "log_format = 'hashicorp-raft'\n[imports]\nfollows = 'boss is (?P<leader>\\w+)'")
    assert states_of(thing, "boss is b\nraft: election won: term=3 tally=2") == ["FOLLOWING b", "LEADING me 3"]


@pytest.mark.parametrize(("guarantees", "checked"), [("unique-leader = 'always'", True), ("convergence = '9s'", False)])
def test_a_file_with_guarantees_is_checked_only_by_those(tmp_path: Path, guarantees: str, checked: bool) -> None:
    assert load(tmp_path, f"{LEADS}[guarantees]\n{guarantees}").has_epochs is checked


@pytest.mark.parametrize(("identity", "epochs"), [("node-2", [5]), ("2", [5]), ("node-1", [4]), ("server.log", [])])
@pytest.mark.parametrize("name", ["{id}", "node-{sid}", "\\({index}\\)"])
def test_a_placeholder_never_stands_for_another_server(
    tmp_path: Path, name: str, identity: str, epochs: list[int]
) -> None:
    thing = load(tmp_path, f"id = 'node-{{sid}}'\n[patterns]\nleads = '{name}.* of {{count}} won (?P<epoch>\\d+)'")
    log = "node-1 (0) of 3 won 4\nnode-2 (1) of 3 won 5"
    assert reigns(thing, log, identity) == [f"leads {epoch}" for epoch in epochs]
    assert thing.recognizes(parse_record(log.partition("\n")[0]))


def test_a_server_that_names_itself_leads_and_none_is_nobody(tmp_path: Path) -> None:
    follows = "follows = 'leader is (?P<leader>\\w+)'\nalias = 'I am (?P<alias>\\w+)'"
    thing = load(tmp_path, f"[patterns]\nleads = 'won'\nno_leader = 'leader is'\n{follows}")
    log = "I am a\nleader is 0\nleader is none\nleader is a"
    assert states_of(thing, log) == ["FOLLOWING 0", "LOOKING", "LEADING me"]


def test_hearsay_neither_begins_nor_ends_a_leadership(tmp_path: Path) -> None:
    thing = load(tmp_path, f"{LEADS}[imports]\nhears = 'gossip (?P<leader>\\w+)'")
    assert states_of(thing, "gossip me\ngossip b\nwon 4\ngossip b") == ["FOLLOWING b", "LEADING me 4"]


@pytest.mark.parametrize(("second", "state"), [("01", "FOLLOWING b"), ("30", "FOLLOWING")])
def test_a_leader_may_hear_of_its_successor_just_before_it_steps_down(tmp_path: Path, second: str, state: str) -> None:
    thing = load(tmp_path, f"{LEADS}[imports]\nhears = 'gossip (?P<leader>\\w+)'")
    log = f"won 4\n2031-03-04 10:00:00 gossip b\n2031-03-04 10:00:{second} joined"
    assert states_of(thing, log)[-1] == state


def test_a_release_belongs_to_the_start_that_it_precedes_or_soon_follows(tmp_path: Path) -> None:
    thing = load(tmp_path, f"{LEADS}[imports]\nstarted = 'up'\nversion = 'v(?P<version>\\d)'")
    reports = read(thing, "up\nv1\n2031-03-04 10:00:00 v2\nup\nv3\nup")
    versions = [each.extra if isinstance(each, ProcessStarted) else each.version for each in reports]
    assert versions == [{}, "1", {"version": "2"}, {"version": "3"}]


@pytest.mark.parametrize(("guarantees", "epochs"), [("", []), ("[guarantees]\nvotes = 'always'", [3])])
def test_votes_are_reported_only_if_they_are_guaranteed(tmp_path: Path, guarantees: str, epochs: list[int]) -> None:
    thing = load(tmp_path, f"{LEADS}votes = 'vote (?P<leader>\\w+) (?P<epoch>\\d+)'\n{guarantees}")
    assert [each.granted.epoch for each in read(thing, "campaigning\nvote b 3") if each.granted] == epochs


@pytest.mark.parametrize(("text", "seconds"), [("2.5", 2.5), ("1m2.5s", 62.5), ("250ms", 0.25), ("long", None)])
def test_a_symptom_has_a_duration(tmp_path: Path, text: str, seconds: float | None) -> None:
    thing = load(tmp_path, f"{LEADS}[imports.symptoms]\nstall = ['for (?P<duration>\\S+)', 'gc (?P<ms>\\d+)']")
    assert [each.duration_s for each in read(thing, f"for {text}\ngc 1500")] == [seconds, 1.5]


def test_groups_are_limited_and_the_rest_is_not_skipped_silently(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_format, "GROUPS_MAX", 1)
    reports = read(load(tmp_path, f"{LEADS}[imports]\ngroup = 'shard (?P<group>\\w)'"), "shard a won 1\nshard b won 1")
    assert [type(each) for each in reports] == [GroupCreated, StateReport, UnreadableLine]


_CONDITIONS = st.recursive(
    st.sampled_from(["a == `1`", "a == 'x'", "a != 'x'", "b == 'x/y'", "b", "a == `null`", "length(b) == `3`"]),
    lambda inner: st.tuples(inner, st.sampled_from(["({} && {})", "({} || {})", "(!({}) && {})"]), inner).map(
        lambda parts: parts[1].format(parts[0], parts[2])
    ),
    max_leaves=3,
)


@pytest.mark.slow
@settings(max_examples=60)
@given(_CONDITIONS)
def test_the_quick_search_hides_no_match_of_a_json_pattern(condition: str) -> None:
    patterns, pattern = PatternSet("patterns", {"leads": [{"when": condition}]}), JsonPattern({"when": condition})
    for line in ('{"a": 1.0}', '{"a":"x","b":"abc"}', '{"b": "x\\/y"}', '{"a": 2}', "{}"):
        assert bool(patterns.match_line(line)) == (pattern.match_line(Text(line)) is not None)


# ---- real logs, from servers that we ran ----


@pytest.mark.slow
@pytest.mark.parametrize(
    ("file", "system", "leaderships"),
    [
        ("consul", "consul", ["leads 18"]),
        ("nomad", "nomad", ["leads 11"]),
        ("vault", "vault", ["leads 4"]),
        ("vault-json", "vault", ["leads 5"]),
        ("mongodb", "mongodb", ["leads 3"]),
        ("mongodb-4.2", "mongodb", ["leads 2"]),
        ("sentinel-two-masters", "redis-sentinel", ["m2 leads 2", "m1 leads 2?"]),
    ],
)
def test_a_real_log_is_recognized_and_shows_who_led(file: str, system: str, leaderships: list[str]) -> None:
    log = (LOGS / f"{file}.log").read_text()
    assert recognized_by(log) == {system}
    assert reigns(system, log) == leaderships
    assert "LEADING" not in states_of(system, log)[-1]


@pytest.mark.parametrize(
    ("file", "system", "version"),
    [("vault", "vault", "2.0.1"), ("vault-json", "vault", "2.0.1"), ("mongodb-4.2", "mongodb", "4.2.15")],
)
def test_a_real_log_shows_its_life_and_the_killed_leader(file: str, system: str, version: str) -> None:
    reports = read(system, (LOGS / f"{file}.log").read_text())
    assert [each.extra for each in reports if isinstance(each, ProcessStarted)] == [{"version": version}]
    assert isinstance(reports[-1], ProcessStopped)
    peers = {each.kind: each.peer for each in reversed(reports) if isinstance(each, Symptom)}
    assert str(peers["peer-refused"]).startswith("127.0.77.1:")
    assert "leader-timeout" in peers


def test_what_a_run_added_to_a_log_is_not_read() -> None:
    assert read("nomad", 'onethrone> {"answer": "nomad.raft: election won: term=3 tally=2"}') == []


# ---- hashicorp/raft ----

CANDIDATE = "2031/03/04 10:00:00 [INFO] raft: Node at 192.0.2.1:8300 [Candidate] entering Candidate state in term 7\n"
WON = "2031/03/04 10:00:01 [INFO] raft: Election won. Tally: 2\n"


@pytest.mark.parametrize(
    ("between", "leaderships"),
    [
        ("[ERR] raft: Failed to make RequestVote RPC to {Voter b 192.0.2.2:8300}: EOF", ["leads 7"]),
        ("[INFO] raft: Node at 192.0.2.1:8300 [Candidate] entering Candidate state in term 8", ["leads 8"]),
        ("[WARN] raft: Election timeout reached, restarting election", ["leads 7?"]),
        ('[INFO] raft: Node at 192.0.2.1:8300 [Follower] entering Follower state (Leader: "")', ["leads 7?"]),
        ("[INFO] raft: Initial configuration (index=9): []", []),
    ],
)
def test_only_the_term_of_the_last_candidacy_fails_the_run(between: str, leaderships: list[str]) -> None:
    assert reigns("consul", f"{CANDIDATE}2031/03/04 10:00:00 {between}\n{WON}") == leaderships


def test_a_candidacy_long_ago_does_not_fail_the_run() -> None:
    assert reigns("consul", CANDIDATE + WON.replace("10:00", "10:05")) == ["leads 7?"]


def test_a_pre_vote_is_no_term() -> None:
    candidate = '[INFO]  nomad.raft: entering candidate state: node="Node at a:4647 [Candidate]" term=9\n'
    assert states_of("nomad", candidate + "nomad.raft: pre-vote successful, starting election: term=9") == ["LOOKING"]


@pytest.mark.parametrize(("port", "system"), [("8300", "consul"), ("4647", "nomad"), ("4002", "hashicorp-raft")])
def test_the_old_style_names_its_product_only_by_the_port(port: str, system: str) -> None:
    line = CANDIDATE.replace("8300", port)
    assert recognized_by(line) == {system}
    assert log_format.built_in()[system].writer(parse_record(line.strip())) == f"192.0.2.1:{port}"


@pytest.mark.parametrize(
    ("error", "kind"),
    [
        ("dial tcp 192.0.2.1:0->b:8300: connect: connection refused", "peer-refused"),
        ("read tcp 192.0.2.1:41556->b:8300: read: connection reset by peer", "peer-closed"),
        ("dial tcp b:8300: i/o timeout", "peer-timeout"),
        ("dial tcp: lookup b on 192.0.2.53:53: no such host", "peer-unresolved"),
        ("dial tcp b:8300: connect: no route to host", "peer-lost"),
    ],
)
def test_how_a_peer_failed_is_read_in_both_styles(error: str, kind: str) -> None:
    log = f"""
[ERR] raft: Failed to heartbeat to b:8300: {error}
[ERR] raft: Failed to AppendEntries to {{Voter 5f3a b:8300}}: {error}
[ERROR] agent.server.raft: failed to heartbeat to: peer=b:8300 backoff time=10ms error="{error}"
[ERROR] agent.server.raft: failed to make requestVote RPC: target="{{Voter 5f3a b:8300}}" error="{error}" term=3"""
    assert symptoms("consul", log) == [(kind, "b:8300")] * 4
    assert len([each for each in read("consul", log) if isinstance(each, ReportedError)]) == 4


def test_every_member_of_a_configuration_is_named_once() -> None:
    servers = "[{Suffrage:Voter ID:a Address:192.0.2.1:8300} {Suffrage:Voter ID:b Address:192.0.2.2:8300}]"
    log = f"raft: updating configuration: servers={servers}\n" * 2
    assert read("consul", log) == [ServerNames(("a", "192.0.2.1:8300")), ServerNames(("b", "192.0.2.2:8300"))]


@pytest.mark.parametrize(("between", "is_own"), [("", True), ("raft: entering follower state: leader=\n", False)])
def test_the_announcement_after_a_win_names_the_winner(between: str, is_own: bool) -> None:
    log = f"{CANDIDATE}{WON}consul: cluster leadership acquired\n{between}consul: New leader elected: alpha"
    assert (ServerNames(("alpha",), is_self=True) in read("consul", log)) is is_own


# ---- the others ----


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        ("Leader(localId=1, epoch=8, epochStartOffset=100)", "LEADING 1 8"),
        ("Leader(localReplicaKey=ReplicaKey(id=1, directoryId=x), epoch=8, epochStartOffset=0)", "LEADING 1 8"),
        ("FollowerState(fetchTimeoutMs=2000, epoch=8, leaderId=0, voters=[0, 1])", "FOLLOWING 0 8"),
        ("FollowerState(fetchTimeoutMs=2000, epoch=8, leader=3, leaderEndpoints=Endpoints())", "FOLLOWING 3 8"),
        ("FollowerState(fetchTimeoutMs=2000, epoch=8, leader=c:9093 (id: 3 rack: null))", "FOLLOWING 3 8"),
        ("ResignedState(localId=1, epoch=7, voters=[1, 2, 3])", "LOOKING"),
        ("ProspectiveState(epoch=7, leaderId=OptionalInt[3], votedKey=Optional.empty)", "LOOKING"),
        ("UnattachedState(epoch=8, leaderId=OptionalInt.empty)", "LOOKING"),
    ],
)
def test_kraft_is_in_the_state_that_a_completed_transition_names_first(state: str, expected: str) -> None:
    line = f"[2031-03-04 10:00:00,100] INFO [RaftManager id=1] Completed transition to {state} from Leader(epoch=7)"
    assert recognized_by(line) == {"kraft"}
    assert log_format.built_in()["kraft"].writer(parse_record(line)) == "1"
    assert states_of("kraft", line, "1") == [expected]
    assert states_of("kraft", line.replace("Completed", "Attempting durable"), "1") == []


def test_an_epoch_that_is_cut_off_is_not_read() -> None:
    assert states_of("kraft", "[RaftManager id=1] Completed transition to Leader(localId=1, epoch=12") == []


def test_a_dry_run_of_mongodb_and_a_stale_primary_change_nothing() -> None:
    log = """
I ELECTION [replexec-1] dry election run succeeded, running for election in term 4
I ELECTION [replexec-1] election succeeded, assuming primary role in term 5
I REPL [replexec-1] transition to PRIMARY from SECONDARY
I REPL [replexec-2] Member b:27017 is now in state PRIMARY"""
    assert states_of("mongodb", log) == ["LEADING me 5"]


@pytest.mark.parametrize(("file", "name"), [("mongodb", "rs"), ("mongodb-4.2", "rs0")])
def test_a_replica_set_is_a_cluster(file: str, name: str) -> None:
    reports = read("mongodb", (LOGS / f"{file}.log").read_text())
    assert {each.cluster for each in reports if isinstance(each, ServerNames)} - {""} == {name}


@pytest.mark.parametrize(
    ("events", "leaderships"),
    [
        ("+new-epoch 7, +try-failover master a, +vote-for-leader x 7, +elected-leader master a", ["a leads 7"]),
        ("+new-epoch 7, +vote-for-leader x 7, +elected-leader master a", ["a leads 7"]),
        ("+new-epoch 7, +try-failover master a, +vote-for-leader x 7, -failover-abort-not-elected master a", []),
        ("+new-epoch 7, +try-failover master a, +new-epoch 8, +elected-leader master a", ["a leads 8?"]),
        (
            "Executing user requested FAILOVER of 'a', +new-epoch 7, +try-failover master a, +elected-leader master a",
            ["a leads 7?"],
        ),
    ],
)
def test_only_an_undisturbed_election_of_sentinel_fails_the_run(events: str, leaderships: list[str]) -> None:
    log = events.replace(", ", "\n").replace("master a", "master a 192.0.2.1 6379")
    assert reigns("redis-sentinel", log) == leaderships


def test_patroni_leads_while_it_holds_the_lock() -> None:
    log = """
INFO: Lock owner: n3; I am n1
INFO: no action.  i am a secondary and i am following a leader
INFO: Lock owner: None; I am n1
INFO: promoted self to leader by acquiring session lock
INFO: Lock owner: n1; I am n1
INFO: no action. I am (n1), the leader with the lock
INFO: demoting self because DCS is not accessible and I was a leader
INFO: Lock owner: n1; I am n1
INFO: no action. I am (n1), a secondary, and following a leader (n2)"""
    assert states_of("patroni", log) == ["FOLLOWING n3", "LOOKING", "LEADING me", "LOOKING", "FOLLOWING n2"]
    assert [kind for kind, _ in symptoms("patroni", log)] == ["contact", "contact", "store-lost", "contact"]
    assert recognized_by(log) == {"patroni"}
    assert not log_format.built_in()["patroni"].has_epochs


def test_only_a_system_of_the_catalog_can_be_run_again() -> None:
    names = [*log_format.built_in(), "ovsdb"]
    runnable = {name for name in names if registry.log_format(name).run_as == name}
    assert set(names) - runnable == {"client-go", "hashicorp-raft"}
