"""What a TOML system's log and polls tell us: patterns, names, updates, and the verdicts that follow from them."""

from __future__ import annotations

import json
import random
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.analysis.reported_errors import LoggedErrorCounter
from onethrone.checker.history import Op
from onethrone.checker.verdict import Verdict
from onethrone.harness import UsageError
from onethrone.harness.results.run_op import run_value
from onethrone.harness.systems.interface import Ensemble, System
from onethrone.harness.systems.logs.log_parsing import signature_of
from onethrone.harness.systems.reports import (
    GrantedEpoch,
    LogParser,
    ReportedError,
    StateReport,
    StoredState,
    UnreadableLine,
)
from onethrone.plugins.system_files.commands_on_host import PREFIX
from onethrone.plugins.system_files.names import NameIndex
from onethrone.plugins.system_files.patterns import PatternSet, problems
from tests.checker.history_builder import HistoryBuilder, partition
from tests.plugins.system_files.answers import answer
from tests.support.toml_systems import NODES, load_system, parse, refused

LOG = r"""
[patterns]
leads = ['leads (?P<epoch>\d+)', 'won']
follows = 'follows (?P<leader>[\w-]+)( in (?P<epoch>\d+))?'
no_leader = 'candidate'
steps_down = 'steps down'
epoch = 'term (?P<epoch>\d+)'
votes = 'votes (?P<leader>[\w-]+) (?P<epoch>\d+)'
alias = 'I am (?P<alias>[\w-]+)'
"""
POLL = """
[poll]
command = "status"
every_s = 0.25
leads = { when = "role == 'leads'", epoch = "term" }
follows = { when = "role == 'follows'", leader = "leader", epoch = "term" }
no_leader = { when = "role == 'candidate'" }
votes = { leader = "vote", epoch = "term" }
"""
STORED = r"""
[stored]
command = "cat state"
epoch = 'term (?P<epoch>\d+)'
votes = 'term (?P<epoch>\d+) for (?P<leader>\w+)'
"""
GUARANTEES = '[guarantees]\nunique-leader = "always"\nvotes = "always"\nconvergence = "3s"\nstepping-down = "2s"\n'
WAYS = {"log": LOG, "poll": POLL, "both": LOG + POLL}
STARTED, TICK = PREFIX + '{"started": 7}', PREFIX + '{"tick_s": 1}'
UUID = "5f3a81c2-7d10-4c55-9d0e-2b1f6a7c8d90"


def system(folder: Path, *parts: str) -> System:
    return load_system(folder, 'start = "thingd"\n' + "".join(parts))


def status(role: str, term: int, **more: str) -> str:
    return answer(json.dumps({"role": role, "term": term, **more}), took_s=0.01)


def told(parser: LogParser, *lines: str) -> list[str]:
    """Each state in brief, such as "FOLLOWING n1 4".  `?` marks a leader that may lead, `~` an inferred epoch."""
    words = []
    for report in parse(parser, *lines):
        if isinstance(report, StateReport):
            mark = "?" * (report.established is None) + "~" * bool(report.extra.get("epoch_inferred"))
            leader = None if report.role == "LEADING" else report.leader
            vote = report.granted and f"({report.granted.leader} {report.granted.epoch})"
            parts = (report.role + mark, leader, report.epoch, vote, report.extra.get("assumed") and "assumed")
            words.append(" ".join(str(part) for part in parts if part is not None))
    return words


# ---- updates ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("lines", "last"),
    [
        ("follows n1 in 4, steps down", "FOLLOWING n1 4"),
        ("follows n1 in 4, candidate", "LOOKING"),
        ("leads 4, steps down", "LOOKING"),
        ("leads 4, term 4, term 3, won, follows n2", "LEADING 4"),
        ("leads 4, term 5", "LOOKING"),
        ("leads 4, votes n1 5", "LOOKING (n1 5)"),
        ("follows n1 in 4, term 4", "FOLLOWING n1 4"),
        ("follows n1 in 4, term 5", "FOLLOWING 5"),
        ("term 5, follows n1", "FOLLOWING n1"),
        ("term 5, leads 3", "LEADING 3"),
        ("term 5, won", "LEADING~ 5"),
        ("follows n1 in 4, won", "LEADING~"),
        ("votes n1 4, won", "LEADING~"),
        ("leads 4, steps down, won", "LEADING~"),
        ("follows n1 in 4, won, term 5", "LEADING~ 5"),
        (f"term 5, {STARTED}, won", "LEADING~"),
        (f"follows n1 in 4, {STARTED}, steps down", "LOOKING"),
        ("term 5, follows n2", "LEADING?"),
        ("follows n1 in 4, follows n3 in 3", "FOLLOWING n1 4"),
        ("leads 4, follows n3 in 3", "LEADING 4"),
        ("leads 3, term 4, follows n2 in 3", "LOOKING"),
        ("follows n1 in 4, follows n3 in 4", "FOLLOWING n3 4"),
        ("follows n1 in 4, term 9, follows n3 in 5", "FOLLOWING n3 5"),
        ("follows n1 in 4, leads 3", "LEADING 3"),
    ],
)
def test_a_line_sets_some_fields_and_leaves_the_others(tmp_path: Path, lines: str, last: str) -> None:
    assert told(system(tmp_path, LOG).server("n2").parser(), *lines.split(", "))[-1] == last


@pytest.mark.parametrize(("between", "seen"), [("steps down", None), ("term 5", 5), ("votes n1 6", 6)])
def test_a_leader_that_returns_to_its_epoch_says_what_it_has_seen(
    tmp_path: Path, between: str, seen: int | None
) -> None:
    *_, report = parse(system(tmp_path, LOG).server("n2").parser(), "leads 4", between, "leads 4")
    assert isinstance(report, StateReport)
    assert (report.epoch, report.extra.get("seen_epoch")) == (4, seen)


@pytest.mark.parametrize("value", ["always", "strict", "durable"])
def test_a_file_may_say_when_a_leader_resumes_its_epoch(tmp_path: Path, value: str) -> None:
    thing = system(tmp_path, LOG, f'[guarantees]\nunique-leader = "{value}"')
    run = run_value("thing", 1, thing, Ensemble(NODES))
    assert run.get("strict_epochs", False) is (value == "strict")
    assert run.get("durable_epochs", False) is (value == "durable")


def test_mongodb_learns_its_primary_before_it_is_a_secondary(tmp_path: Path) -> None:
    patterns = """id = "{address}:27017"
[patterns]
leads = { when = "id == `21450`", epoch = "attr.term" }
follows = { when = "id == `21215` && attr.newState == 'PRIMARY'", leader = "attr.hostAndPort" }
steps_down = { when = "id == `21358` && attr.newState != 'PRIMARY'" }
"""
    lines = (
        '{"s":"I",  "c":"REPL",     "id":21215,   "ctx":"ReplCoord-1","msg":"Member is in new state",'
        '"attr":{"hostAndPort":"10.0.0.3:27017","newState":"PRIMARY"}}',
        '{"s":"I",  "c":"REPL",     "id":21358,   "ctx":"ReplCoord-0","msg":"Replica set state transition",'
        '"attr":{"newState":"SECONDARY","oldState":"RECOVERING"}}',
    )
    assert told(system(tmp_path, patterns).server("n1").parser(), *lines) == ["FOLLOWING 10.0.0.3:27017"]


def test_ovsdb_keeps_following_when_it_repeats_its_vote(tmp_path: Path) -> None:
    patterns = r"""id = "000{sid}"
[patterns]
leads = 'term (?P<epoch>\d+): elected leader by'
follows = 'server (?P<leader>\w+) is leader for term (?P<epoch>\d+)'
votes = '-->\w+ vote_reply.* term=(?P<epoch>\d+) vote=(?P<leader>\w+)'
"""
    lines = (
        "2026-12-26T12:28:00Z|03666|raft|INFO|server 0003 is leader for term 20",
        "2026-12-26T12:28:00Z|03671|raft|DBG|raft.c:1670 -->0003 vote_reply: term=20 vote=0003",
    )
    assert told(system(tmp_path, patterns).server("n1").parser(), *lines)[-1] == "FOLLOWING 0003 20 (0003 20)"


CONSUL = r"""
[patterns]
leads = '''
raft: entering candidate state: .* term=(?P<epoch>\d+)
raft: election won'''
follows = 'New leader elected: payload=(?P<leader>\w+)'
no_leader = 'raft: entering (candidate|follower) state'
"""
CANDIDATE = 'agent.server.raft: entering candidate state: node="x" term=2'
WON = "agent.server.raft: election won: tally=2"
ELECTED = "agent.server: New leader elected: payload="


def test_consul_names_itself_without_a_term(tmp_path: Path) -> None:
    assert told(system(tmp_path, CONSUL).server("n1").parser(), CANDIDATE, WON, ELECTED + "n1") == [
        "LOOKING",
        "LEADING 2",
    ]


def test_a_pattern_of_two_lines_does_not_reach_across_another_leader(tmp_path: Path) -> None:
    """The line with the term that it won was dropped."""
    assert told(system(tmp_path, CONSUL).server("n1").parser(), CANDIDATE, ELECTED + "n3", WON)[-1] == "LEADING~ 2"


def test_a_line_that_a_poll_splits_is_put_together(tmp_path: Path) -> None:
    parser = system(tmp_path, LOG, POLL).server("n2").parser()
    assert told(parser, "leads 1" + answer(None), "2") == ["LEADING 12"]


def test_where_no_pattern_shows_followers_any_other_server_may_follow(tmp_path: Path) -> None:
    leads = "[patterns]\nleads = 'leads (?P<epoch>.)'\n"
    parser = system(tmp_path, leads, "no_leader = 'candidate'").server("n2").parser()
    assert told(parser, STARTED) == []
    assert told(parser, "candidate", "leads 2", "candidate") == ["FOLLOWING", "LEADING 2", "FOLLOWING"]
    assert told(system(tmp_path, leads).server("n2").parser(), STARTED) == ["FOLLOWING"]


# ---- log and poll together -------------------------------------------------------------------------------------------

LEADS_5, NO_LEADER = status("leads", 5), status("candidate", 5)


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (["leads 5", LEADS_5, LEADS_5, NO_LEADER], ["LEADING 5", "LOOKING"]),
        (["candidate", NO_LEADER, "leads 5", NO_LEADER, LEADS_5], ["LOOKING", "LEADING 5"]),
        (["leads 5", LEADS_5, "steps down", LEADS_5, NO_LEADER], ["LEADING 5", "LOOKING"]),
        (["won", LEADS_5, LEADS_5], ["LEADING~", "LEADING 5"]),
        ([status("candidate", 6), "won"], ["LOOKING", "LEADING~"]),
        ([LEADS_5, LEADS_5, "candidate", "leads 5"], ["LEADING?", "LEADING 5", "LOOKING", "LEADING~ 5"]),
        (["leads 5", LEADS_5, answer(None), "candidate"], ["LEADING 5", "LEADING? 5 assumed", "LOOKING"]),
        (["candidate", answer(None), answer("what?")], ["LOOKING"]),
    ],
    ids=[
        "the log drops a line",
        "an answer is older than a new leadership",
        "an answer is older than stepping down",
        "the polls supply the epoch",
        "an answer's epoch is not paired with a line's role",
        "the log lags",
        "the polls fail",
        "the polls have never worked",
    ],
)
def test_log_and_poll_update_one_state(tmp_path: Path, lines: list[str], expected: list[str]) -> None:
    assert told(system(tmp_path, LOG, POLL).server("n2").parser(), *lines) == expected


def test_a_log_that_lags_forgets_no_vote(tmp_path: Path) -> None:
    voted = status("candidate", 6, vote="n1")
    parser = system(tmp_path, LOG, POLL).server("n2").parser()
    assert told(parser, voted, voted, "votes n3 5") == ["LOOKING", "LOOKING (n1 6)"]


def test_a_pause_is_no_time_in_which_polls_failed(tmp_path: Path) -> None:
    parser = system(tmp_path, POLL).server("n2").parser()
    reports = parse(parser, LEADS_5, answer(None, 2), answer(None, 62, took_s=59.9), answer(None, 63))
    assert not any(isinstance(report, UnreadableLine) for report in reports)
    assert isinstance(parse(parser, answer(None, 68, took_s=5))[-1], UnreadableLine)


# ---- restarts --------------------------------------------------------------------------------------------------------


def test_the_traceback_of_a_poll_does_not_end_a_boot(tmp_path: Path) -> None:
    parser = system(tmp_path, POLL.replace("role == 'candidate'", "!leader")).server("n2").parser()
    assert parse(parser, STARTED, answer("    raise exceptions[0]\nConnectionRefusedError: [Errno 111]")) == []
    assert told(parser, answer("status[7]: {}")) == ["LOOKING"]


def test_a_restarted_server_that_leads_is_up_whatever_ready_says(tmp_path: Path) -> None:
    """Otherwise its followers would be reported as having no leader.  But `init` may still run at the first start."""
    parser = system(tmp_path, 'ready = "false"', LOG).server("n2").parser()
    assert told(parser, STARTED, "leads 1") == []
    assert told(parser, PREFIX + '{"ready": true}', STARTED, "candidate") == ["LEADING 1"]
    assert told(parser, "leads 2") == ["LOOKING", "LEADING 2"]
    assert parse(parser, PREFIX + '{"ready": true}') == []


@pytest.mark.parametrize(
    ("disk", "epoch"), [("term 11\nterm 1", 11), ("term 11\nterm 12", 12), ("term 11\nterm 1\n", 1), ("term 1", 1)]
)
def test_a_record_that_is_cut_off_lowers_no_stored_epoch(tmp_path: Path, disk: str, epoch: int) -> None:
    parser = (
        system(tmp_path, LOG, "[stored]\ncommand = 'cat wal'\nepoch = 'term (?P<epoch>[0-9]+)'").server("n2").parser()
    )
    assert parse(parser, PREFIX + json.dumps({"stored": disk})) == [StoredState(accepted_epoch=epoch)]


@pytest.mark.parametrize(
    ("disk", "vote"),
    [
        ("term 4 for n3", GrantedEpoch(4, "n3")),
        ("term 4", GrantedEpoch(4, None)),
        ("term 4 for None", GrantedEpoch(4, None)),
        ("term 4 for stranger", None),
        ("no such file", None),
    ],
)
def test_a_disk_can_show_that_it_holds_no_vote(tmp_path: Path, disk: str, vote: GrantedEpoch | None) -> None:
    parser = system(tmp_path, LOG, STORED).server("n2").parser()
    (stored,) = parse(parser, PREFIX + json.dumps({"stored": disk}))
    assert isinstance(stored, StoredState)
    assert stored.granted == vote


@pytest.mark.parametrize(
    ("guarantee", "last_line", "disk", "expected"),
    [
        ("epochs", "", "term 0", {"epoch-decreased"}),
        ("epochs", "votes n3 2", "term 0", {"epoch-decreased"}),
        ("epochs", "votes n3 2", "term 1", set()),
        ("stored", "", "term 1", {"vote-not-stored"}),
        ("stored", "votes n3 2", "term 1 for n3", set()),
        ("unique-leader", "", "term 0", set()),
    ],
)
def test_a_restarted_leader_is_held_to_its_term_and_not_to_its_last_line(
    tmp_path: Path, guarantee: str, last_line: str, disk: str, expected: set[str]
) -> None:
    thing = system(tmp_path, LOG, STORED, f'[guarantees]\n{guarantee} = "always"')
    builder = HistoryBuilder(3, **run_value("thing", 1, thing, Ensemble(NODES)))
    builder.drop("state", at=0.15)
    builder.stopped("n3", at=2)
    builder.started("n3", at=3)
    restart = [(1.99, last_line), (2.9, PREFIX + json.dumps({"stored": disk})), (3, STARTED), (3.1, disk)]
    sids = {host: node.sid for host, node in NODES.items()}
    parsers = {host: thing.server(host).parser() for host in NODES}
    for at, host, line in [*FIRST, *((at, "n3", line) for at, line in restart)]:
        for report in parsers[host].parse(line):
            if isinstance(report, StateReport):
                builder.add(host, "info", "state", report.value(sids[host], sids), at=at)
            elif isinstance(report, StoredState):
                builder.add(host, "info", "stored", report.value(sids), at=at)
    builder.end(at=4)
    checked = builder.check(tmp_path)
    assert {violation.code for violation in checked.violations} == expected
    assert guarantee not in {reason.guarantee for reason in checked.inconclusive}
    assert checked.untestable.declarable.keys() & {"votes", "evidence", "leader-history"} == {"votes"}


# ---- JSON ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "epoch"),
    [
        ('{"role": "leader", "term": 5}', "5"),
        ('{"role": "leader", "term": "5"}', "5"),
        ('{"role": "leader", "term": 5.0}', "5"),
        ('{"role": "leader", "term": {"$numberLong": "5"}}', "5"),
        ('12:00 [INFO] {main} [3] state: {\n"role": "leader",\n"term": 5} (took 3 ms)', "5"),
        ('{"role": "follower", "term": 4}\n{"role": "leader", "term": 5}', "5"),
        ('{"role": "leader"}\n{"term": 5}', None),
        ('{"role": "leader", "term": null}', None),
        ('{"role": "leader", "term": true}', None),
        ('{"peer": {"role": "leader", "term": 5}, "role": "foll', None),
        pytest.param("[" * 100_000, None, id="deep"),
        pytest.param("{" * 100_000, None, id="broken"),
        pytest.param('{"role": "leader", "term": ' + "9" * 5000 + "}", None, id="huge"),
    ],
)
def test_json_is_found_anywhere_in_a_text(text: str, epoch: str | None) -> None:
    patterns = PatternSet("poll", {"leads": [{"when": "role == 'leader'", "epoch": "term"}]})
    assert patterns.match_answer(text).get("leads", {}).get("epoch") == epoch


def test_an_index_reaches_the_documents_of_several_commands() -> None:
    patterns = PatternSet("poll", {"leads": [{"when": "[0].term > `0`", "epoch": "[1].term"}]})
    assert patterns.match_answer('{"term": 1} {"term": 5}') == {"leads": {"epoch": "5"}}
    assert patterns.match_answer('{"term": "text"} {"term": 5}') == {}
    other = PatternSet("poll", {"steps_down": [{"when": "[0].role != 'leader'"}]})
    assert [bool(other.match_answer(text)) for text in ('{"role": "leader"} {}', '[{"role": "leader"}]', "[{}]")] == [
        False,
        False,
        True,
    ]


def test_a_negative_epoch_is_none(tmp_path: Path) -> None:
    follows = status("follows", -1, leader="n1", vote="n1")
    assert told(system(tmp_path, POLL).server("n2").parser(), follows, follows) == ["FOLLOWING n1"]


def test_a_leader_that_is_empty_or_nobody_leaves_the_server_without_one(tmp_path: Path) -> None:
    poll = "[poll]\ncommand = 'x'\nleads = 'I lead'\nfollows = {leader = 'leader'}\nno_leader = 'leader'\n"
    parser = system(tmp_path, poll).server("n2").parser()
    answers = [answer(json.dumps({"leader": name})) for name in ("n1", "", "n1", "unknown")]
    assert told(parser, *answers) == ["FOLLOWING n1", "LOOKING"] * 2


@pytest.mark.parametrize(
    ("source", "problem"),
    [
        ({"when": "members[{index}].name == '{host}' && id == `{sid}` && \"a-b\""}, ""),
        ({"when": "id == 21450"}, "cannot be parsed; write strings as"),
        ({"when": 'state == "Leader"'}, "read as a field name"),
        ({"when": "ismaster == true"}, "read as a field name"),
        ({"when": "startswith(a, 'b')"}, "unknown function startswith()"),
        ({"view": "a"}, "has an unknown key 'view' (allowed: when, epoch)"),
        ({"when": 3}, "must be a regular expression or a table"),
        ({}, "is empty"),
    ],
)
def test_mistakes_in_json_patterns_are_explained(source: Any, problem: str) -> None:
    found = list(problems("leads", source))
    assert problem in found[0] if problem else not found


def test_patterns_for_answers_need_a_command(tmp_path: Path) -> None:
    (problem,) = refused(tmp_path, "start = 'x'\n[poll]\nleads = 'x'\n")
    assert "[poll] command is missing" in problem


def test_errors_that_differ_in_ids_and_keys_are_one_kind(tmp_path: Path) -> None:
    other = "abcdefab-0000-4abc-8def-0123456789ab"
    one, two = (
        f"eval {uuid} of var/k{key} failed on {sid}" for uuid, key, sid in ((UUID, 7, "e3f1"), (other, 81, "0a2b"))
    )
    assert signature_of(one) == signature_of(two) != signature_of("eval timed out")
    assert len(signature_of("word " * 200)) == 100
    parser = system(tmp_path, LOG, """error = { when = "s == 'E'", message = "msg" }""").server("n1").parser()
    (error,) = parse(parser, '{"t": "12:00", "s": "E", "msg": "lost k7"}')
    assert isinstance(error, ReportedError)
    assert error.signature == "lost kN"


def test_long_errors_leave_the_summary_short() -> None:
    errors = LoggedErrorCounter()
    for word in "abcdefg":
        errors.add(Op(1, 1, "n1", "info", "complaint", {"signature": signature_of(f"{word}: " * 200)}))
    assert errors.summary().endswith("and 5 other error types.")


# ---- names -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("name", "host"),
    [
        *((name, "n2") for name in ("id2", "1", "n2", "10.0.0.2", "10.0.0.2:4647", "tcp:10.0.0.2:6644", "rabbit@n2")),
        *((name, "n2") for name in ("n2.global", UUID, UUID.upper()[:8], "5f3a")),
        ("self", "n1"),
        ("77e0c1d2-0000-4000-8000-000000000000", "n3"),
        *((name, None) for name in ("5f3", "10.0.0.22:4647", "n22", "n2,n3", "shared", "3")),
    ],
)
def test_a_server_has_many_names(name: str, host: str | None) -> None:
    names = NameIndex(NODES, {own: [f"id{node.sid}", str(node.sid - 1), "self"] for own, node in NODES.items()})
    for own, alias in (("n2", UUID), ("n3", "77e0"), ("n1", "shared"), ("n3", "shared")):
        names.learn(own, alias)
    assert names.resolve(name, "n1") == (host and names.identity(host))


def test_an_alias_must_not_be_the_id_of_another_server(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="'1' would refer to both n2 and n1"):
        system(tmp_path, 'id = "{sid}"\naliases = ["{index}"]', LOG)


def test_a_name_may_be_used_before_its_server_has_reported_it(tmp_path: Path) -> None:
    thing = system(tmp_path, LOG)
    n1, n2 = thing.server("n1").parser(), thing.server("n2").parser()
    assert told(n2, "votes 5f3a 4", "follows 5f3a in 4", "votes n3 4", TICK) == ["LOOKING", "FOLLOWING 5f3a 4"]
    parse(n1, f"I am {UUID}", STARTED)
    assert told(n2, TICK) == ["FOLLOWING n1 4 (n1 4)", "FOLLOWING n1 4 (n3 4)"]
    assert told(n2, "follows beef in 5", "I am beef") == ["FOLLOWING beef 5 assumed", "LEADING 5"]


@pytest.mark.parametrize("ending", [STARTED, PREFIX + '{"tick_s": 16}'])
@pytest.mark.parametrize("guarantees", [GUARANTEES, ""], ids=["checked", "not checked"])
def test_votes_for_nobody_that_we_know_cannot_be_checked(tmp_path: Path, guarantees: str, ending: str) -> None:
    reports = parse(system(tmp_path, LOG, guarantees).server("n2").parser(), "votes beef 4", ending)
    assert any(isinstance(report, UnreadableLine) for report in reports) is bool(guarantees)


# ---- verdicts --------------------------------------------------------------------------------------------------------

Event = tuple[float, str, str]
"""When, on which host, and what happens there, in the words of `LOG`.  The log drops what is in brackets."""

FIRST: list[Event] = [
    *((0.2, host, "votes n3 1") for host in NODES),
    *((0.9, host, "leads 1" if host == "n3" else "follows n3 in 1") for host in NODES),
]
FAILOVER: list[Event] = [
    *((2.5, host, "candidate") for host in ("n1", "n2")),
    *((2.6, host, "votes n2 2") for host in ("n1", "n2")),
    (3.4, "n2", "leads 2"),
    (3.4, "n1", "follows n2 in 2"),
    (8.5, "n3", "follows n2 in 2"),
]
STEPS_DOWN: Event = (3.0, "n3", "candidate")


def lines_of(events: Iterable[Event], way: str) -> Iterable[tuple[float, str]]:
    """One server's lines and answers, with their times."""
    fields: dict[str, Any] = {"role": "candidate", "term": 0}
    for at, _, text in sorted([*events, *((tick / 4 + 0.16, "", "") for tick in range(60))], key=lambda each: each[0]):
        match text.strip("[]").split():
            case []:
                yield from [(at, status(**fields))] * (way != "log")
            case ["votes", candidate, term]:
                fields |= {"vote": candidate, "term": int(term)}
            case ["follows", leader, _, term]:
                fields |= {"role": "follows", "leader": leader, "term": int(term)}
            case ["leads", term]:
                fields |= {"role": "leads", "term": int(term)}
            case ["candidate" | "confused" as role]:
                fields["role"] = role
        if text and way != "poll" and not text.startswith("["):
            yield at, text


def verdict(folder: Path, way: str, *events: Event) -> Verdict:
    """The verdict on a run in which n3 leads term 1, and is isolated from 2 s to 8 s."""
    thing = system(folder, WAYS[way], GUARANTEES)
    builder = HistoryBuilder(3, **run_value("thing", 1, thing, Ensemble(NODES)))
    builder.drop("state", at=0.15)
    sids = {host: node.sid for host, node in NODES.items()}
    for host in NODES:
        parser = thing.server(host).parser()
        for at, line in lines_of([event for event in (*FIRST, *events) if event[1] == host], way):
            for report in parser.parse(line):
                assert not isinstance(report, UnreadableLine)
                if isinstance(report, StateReport):
                    builder.add(host, "info", "state", report.value(sids[host], sids), at=at)
    builder.phase("storm", at=1.5)
    builder.fault("f1", "partition", partition("n3", "n1 n2"), begin=2.0, end=8.0, hosts=["n3"])
    builder.phase("majority", at=9.5)
    builder.phase("everyone", at=10.0)
    builder.phase("end", at=15.0)
    builder.end(at=15.5)
    return builder.check(folder)


def codes(checked: Verdict) -> set[str]:
    """Of its violations, or else of the reasons why it is unknown."""
    return {violation.code for violation in checked.violations} or {reason.code for reason in checked.inconclusive}


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(
    ("events", "expected"),
    [
        ([*FAILOVER, STEPS_DOWN], set()),
        (FAILOVER, {"stale-leader"}),
        ([*FAILOVER[:4], STEPS_DOWN], {"no-leader"}),
        ([*FAILOVER, STEPS_DOWN, (4.0, "n3", "leads 2"), (4.6, "n3", "candidate")], {"two-leaders"}),
        ([*FAILOVER, STEPS_DOWN, (3.3, "n1", "votes n3 2")], {"double-vote"}),
    ],
    ids=["failover", "stuck leader", "outage", "split brain", "double vote"],
)
def test_the_verdict_is_true_in_each_way(tmp_path: Path, way: str, events: list[Event], expected: set[str]) -> None:
    checked = verdict(tmp_path, way, *events)
    assert (codes(checked), checked.valid) == (expected, not expected)


@pytest.mark.parametrize("way", ["poll", "both"])
def test_a_leader_whose_status_shows_nothing_while_it_is_isolated_is_not_acquitted(tmp_path: Path, way: str) -> None:
    confused = (2.5, "n3", "[confused]")
    assert codes(verdict(tmp_path, way, *FAILOVER, confused)) == {"not-reported"}
    assert verdict(tmp_path, way, *FAILOVER, confused, (3.5, "n3", "candidate")).valid is True


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
def test_a_follower_that_ends_up_with_an_unknown_leader_has_not_recovered(tmp_path: Path, way: str) -> None:
    lost = (3.2, "n1", "follows none in 2")
    assert verdict(tmp_path, way, *FAILOVER, STEPS_DOWN, lost).valid is True
    stuck = [event for event in FAILOVER if event != (3.4, "n1", "follows n2 in 2")]
    assert codes(verdict(tmp_path, way, *stuck, STEPS_DOWN, lost)) == {"no-recovery"}


def test_a_log_that_drops_lines_blames_nobody_beside_a_poll(tmp_path: Path) -> None:
    events = [(at, host, text if "candidate" in text else f"[{text}]") for at, host, text in FAILOVER]
    assert codes(verdict(tmp_path, "log", *events, (3.0, "n3", "[candidate]"))) == {"stale-leader", "no-leader"}
    assert verdict(tmp_path, "both", *events, (3.0, "n3", "[candidate]")).valid is True


@pytest.mark.parametrize("way", ["poll", "both"])
def test_a_status_that_pairs_an_old_role_with_a_new_term_blames_nobody(tmp_path: Path, way: str) -> None:
    assert verdict(tmp_path, way, *FAILOVER, (2.9, "n3", "[leads 2]"), STEPS_DOWN).valid is True


@pytest.mark.parametrize(
    ("said", "way", "expected"),
    [
        (["term 2", "won"], "log", set()),
        (["won", "term 2"], "log", set()),
        (["won"], "log", {"epoch-inferred"}),
        (["[leads 2]", "won"], "both", set()),
    ],
)
def test_a_leader_that_names_no_epoch(tmp_path: Path, said: list[str], way: str, expected: set[str]) -> None:
    events = [event for event in FAILOVER if event[1] != "n2" or event[2] == "candidate"]
    assert codes(verdict(tmp_path, way, *events, STEPS_DOWN, *((3.4, "n2", text) for text in said))) == expected


@pytest.mark.parametrize(("way", "expected"), [("log", "epoch-inferred"), ("both", "two-leaders")])
def test_an_epoch_from_an_earlier_line_fails_the_run_only_with_a_witness(
    tmp_path: Path, way: str, expected: str
) -> None:
    """By its log alone, n3 may have won term 3, and dropped the line that says so."""
    usurps = [(3.9, "n3", "term 2"), (4.0, "n3", "[leads 2]"), (4.0, "n3", "won"), (4.9, "n3", "candidate")]
    assert codes(verdict(tmp_path, way, *FAILOVER, STEPS_DOWN, *usurps)) == {expected}


@pytest.mark.slow
def test_whatever_lines_are_lost_or_late_a_server_is_blamed_only_for_epochs_that_it_led(tmp_path: Path) -> None:
    """Nor is it ever seen to take one up twice.  The status is torn now and then: its role is read before its term."""
    thing, rng = system(tmp_path, LOG, POLL), random.Random(1)
    parser, violations_found = thing.server("n2").parser(), 0
    for _ in range(100):
        lines, late, led, role = [STARTED], [], set(), "candidate"
        for term in range(1, 8):
            lines += [status(role, term)] * rng.randrange(2)
            late += [f"term {term}", "candidate"]
            role = rng.choice(["leads", "follows", "candidate"])
            led |= {term} if role == "leads" else set()
            late += {"leads": [rng.choice(["won", f"leads {term}"])], "follows": ["follows n1"]}.get(role, [])
            for _ in range(rng.randrange(4)):
                written = rng.randrange(len(late) + 1)
                lines += [*(line for line in late[:written] if rng.randrange(3)), status(role, term, leader="n1")]
                del late[:written]
        states = told(parser, *lines)
        claims = [state for state in states if not state.startswith("LEADING?")]
        claims = [now for before, now in zip(["", *claims], claims, strict=False) if now != before]
        epochs = [int(state.split()[1]) for state in claims if state.startswith("LEADING ")]
        assert set(epochs) <= led, lines
        assert len(epochs) == len(set(epochs)), lines
        violations_found += len(epochs)
    assert violations_found > 50
