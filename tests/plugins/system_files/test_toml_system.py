"""A system that a TOML file describes: what is read of it, and what is refused."""

from __future__ import annotations

import json
import time
from pathlib import Path

import pytest

from onethrone.harness.plan import system_option, toml_document
from onethrone.harness.plan.file import load, save
from onethrone.harness.plan.schema import Plan
from onethrone.harness.results.run_op import run_value
from onethrone.harness.systems.interface import Ensemble
from onethrone.harness.systems.reports import LogParser, ProcessStarted, ReportedError, StateReport, UnreadableLine
from onethrone.plugins.system_files.commands_on_host import PREFIX
from onethrone.plugins.system_files.patterns import PatternSet
from tests.plugins.system_files.answers import answer
from tests.support.toml_systems import NODES, load_system, parse, refused

THING = r"""
start = "thingd --me {id} --peers {peers} --friends {others} --join {first} ${HOME}"

[peers]
format = "{id}={address}:7000"

[patterns]
leads = 'I lead term (?P<epoch>\d+)'
follows = ['(?P<leader>\w+) leads term (?P<epoch>\d+)', 'somebody leads']
no_leader = 'election begins'
votes = 'vote for (?P<leader>\w+) in (?P<epoch>\d+)'
error = 'panic.*'
"""

POLLED = r"""
start = "thingd"
poll.command = "thingctl status"
poll.every_s = 0.5

[patterns]
leads = '''
"role": "leader"
"term": (?P<epoch>\d+)'''
follows = '"leader": "(?P<leader>\w+)", "term": (?P<epoch>\d+)'
no_leader = '"role": "candidate"'
"""


def states(log: LogParser, *lines: str) -> list[tuple[str, str | None, int | None, bool | None]]:
    reports = [report for report in parse(log, *lines) if isinstance(report, StateReport)]
    return [(item.role, item.leader, item.epoch, item.established) for item in reports]


# ---- what servers print ----------------------------------------------------------------------------------------------


@pytest.fixture
def log(tmp_path: Path) -> LogParser:
    return load_system(tmp_path, THING).server("n2").parser()


def test_lines_show_who_leads_whom_in_which_epoch(log: LogParser) -> None:
    lines = ("election begins", "noise", "n1 leads term 4", "election begins", "I lead term 5", "somebody leads")
    assert states(log, *lines) == [
        ("LOOKING", None, None, False),
        ("FOLLOWING", "n1", 4, False),
        ("LOOKING", None, None, False),
        ("LEADING", "n2", 5, True),
        ("FOLLOWING", None, None, False),
    ]


def test_a_server_that_names_itself_as_the_leader_leads(log: LogParser) -> None:
    assert states(log, "n2 leads term 4") == [("LEADING", "n2", 4, True)]


def test_a_line_without_an_epoch_establishes_a_leader_only_in_a_system_without_epochs(tmp_path: Path) -> None:
    text = THING.replace("'somebody leads'", "'(?P<leader>n.) is the boss'")
    lines = ("n2 is the boss", "I lead term 5", "n2 is the boss")
    log = load_system(tmp_path, text).server("n2").parser()
    assert states(log, *lines) == [("LEADING", "n2", None, None), ("LEADING", "n2", 5, True)]
    log = load_system(tmp_path, text.replace(r"I lead term (?P<epoch>\d+)", "I lead")).server("n2").parser()
    assert states(log, *lines) == [("LEADING", "n2", None, True)]


def test_a_server_counts_as_started_from_its_first_state(log: LogParser) -> None:
    assert parse(log, "booting") == []
    assert [type(item) for item in parse(log, "election begins")] == [ProcessStarted, StateReport]
    assert [type(item) for item in parse(log, f'{PREFIX}{{"started": 7}}', "booting", "election begins")] == [
        ProcessStarted,
        StateReport,
    ]


def test_with_ready_it_counts_as_started_when_that_succeeds_and_nothing_is_lost(tmp_path: Path) -> None:
    log = load_system(tmp_path, f'ready = "true"\n{THING}').server("n2").parser()
    assert parse(log, "I lead term 4", "election begins") == []
    reports = parse(log, f'{PREFIX}{{"ready": true}}', "I lead term 5")
    assert [type(item) for item in reports] == [ProcessStarted, StateReport, StateReport, StateReport]


def test_a_vote_is_a_report_of_its_own(log: LogParser) -> None:
    *_, vote = parse(log, "vote for n3 in 6")
    assert isinstance(vote, StateReport)
    assert vote.granted is not None
    assert (vote.role, vote.granted.epoch, vote.granted.leader) == ("LOOKING", 6, "n3")


def test_a_reported_error_has_a_signature_without_times_and_numbers(log: LogParser) -> None:
    (error,) = parse(log, "12:03:04 panic in line 17")
    assert isinstance(error, ReportedError)
    assert (error.signature, error.line) == ("panic in line N", "12:03:04 panic in line 17")


def test_an_epoch_with_the_prefix_0x_is_hexadecimal(tmp_path: Path) -> None:
    hexadecimal = THING.replace(r"I lead term (?P<epoch>\d+)", "zxid (?P<epoch>0x[0-9a-f]+)00000000")
    assert states(load_system(tmp_path, hexadecimal).server("n2").parser(), "zxid 0x1f00000000") == [
        ("LEADING", "n2", 31, True)
    ]


def test_an_epoch_of_thousands_of_digits_is_unreadable(log: LogParser) -> None:
    (unreadable,) = parse(log, f"I lead term {'9' * 5000}")
    assert isinstance(unreadable, UnreadableLine)


def test_a_pattern_of_several_lines_is_one_event_in_a_log() -> None:
    """Each line once, the last one at the end; what an earlier attempt said is forgotten."""
    pattern = PatternSet("patterns", {"leads": ["vote for me in (?P<epoch>\\d+)\nelected"]})
    lines = ("elected", "vote for me in 3", "noise", "vote for me in 4", "elected", "elected")
    assert [pattern.match_line(line).get("leads") for line in lines] == [None, None, None, None, {"epoch": "4"}, None]


def test_no_pattern_takes_longer_than_its_text_allows() -> None:
    """Backtracking would take 2 ** 200000 steps."""
    started = time.thread_time()
    assert not PatternSet("patterns", {"leads": ["(a|a)*(a*)*b"]}).match_line("a" * 200_000)
    assert time.thread_time() - started < 5


# ---- answers ---------------------------------------------------------------------------------------------------------


def test_the_state_of_a_server_that_does_not_answer_is_marked_as_assumed(tmp_path: Path) -> None:
    log = load_system(tmp_path, POLLED).server("n2").parser()
    follows = answer('"leader": "n1", "term": 4')
    reports = [report for report in parse(log, follows, answer(None), follows) if isinstance(report, StateReport)]
    assert [report.value(2, {}).get("assumed") for report in reports] == [None, True, None]


LEADER, FOLLOWER = '{"term": 5, "role": "leader"}', '{"leader": "n1", "term": 5}'


@pytest.fixture
def polled(tmp_path: Path) -> LogParser:
    return load_system(tmp_path, POLLED).server("n2").parser()


def test_all_of_an_answer_is_of_one_instant_and_two_answers_are_never_combined(polled: LogParser) -> None:
    assert states(polled, answer(LEADER), answer(LEADER)) == [("LEADING", "n2", None, None), ("LEADING", "n2", 5, True)]
    assert states(polled, answer('{"role": "leader"}'), answer('{"term": 6}')) == [("LEADING", "n2", 5, None)]


def test_an_answer_is_true_at_some_time_while_it_was_awaited(polled: LogParser) -> None:
    *_, state = parse(polled, answer(LEADER, took_s=0.25))
    assert isinstance(state, StateReport)
    assert state.at.error_ns == 250_000_000


def test_a_server_that_does_not_answer_is_blamed_for_nothing(polled: LogParser) -> None:
    """A leader that was silent for one answer is not established a second time, and a follower follows whom it may."""
    assert states(polled, answer(LEADER), answer(LEADER), answer(None), answer(LEADER))[1:] == [
        ("LEADING", "n2", 5, True),
        ("LEADING", "n2", 5, None),
        ("LEADING", "n2", 5, True),
    ]
    assert states(polled, answer(FOLLOWER), answer("connection refused")) == [
        ("FOLLOWING", "n1", 5, False),
        ("FOLLOWING", None, None, False),
    ]


def test_a_long_silence_is_unreadable_so_that_the_verdict_is_inconclusive(polled: LogParser) -> None:
    before = [answer("booting", at_s) for at_s in range(100)]
    assert parse(polled, *before) == []
    *_, last = parse(polled, answer(LEADER, 100), *(answer("what?", at_s) for at_s in range(101, 113)))
    assert isinstance(last, UnreadableLine)
    assert "no pattern matches" in last.why


def test_lines_of_the_log_report_no_state_where_polls_do(polled: LogParser) -> None:
    assert parse(polled, LEADER) == []


# ---- the file --------------------------------------------------------------------------------------------------------


def test_placeholders_have_the_values_of_each_host(tmp_path: Path) -> None:
    commands = json.loads(load_system(tmp_path, THING).server("n2").read_files()["commands.json"])
    assert commands["start"] == (
        "thingd --me n2 --peers n1=10.0.0.1:7000,n2=10.0.0.2:7000,n3=10.0.0.3:7000 "
        "--friends n1=10.0.0.1:7000,n3=10.0.0.3:7000 --join 10.0.0.1 ${HOME}"
    )
    assert commands["user"] == "nobody"


def test_what_the_file_does_not_guarantee_is_not_checked(tmp_path: Path) -> None:
    system = load_system(
        tmp_path, f'name = "thing"\n{THING}[guarantees]\nunique-leader = "always"\nconvergence = "10s"\n'
    )
    value = run_value("thing", 1, system, Ensemble(NODES))
    assert value["bounds"] == {"convergence_s": 10.0, "stepping_down_s": 15.0, "boot_s": 15.0, "detection_s": 2.5}
    assert {"stepping-down", "votes", "stored", "epochs", "durability"} <= set(value["unjudged"])
    assert not {"unique-leader", "convergence"} & set(value["unjudged"])
    assert value["why"]["votes"] == "the system file does not enable it under [guarantees]"


def test_every_mistake_is_reported_at_once_with_its_line(tmp_path: Path) -> None:
    text = """stat = "x"
start = 3
ports = [1, 70000]
[patterns]
leads = '(a'
no_leader = '(?P<view>x)'
votes = 'v'
[clients]
write = "x"
read = "x"
[guarantees]
unique-leader = "10s"
convergence = "soon"
evidence = "always"
unique = "always"
[files]
"../x" = "1"
"""
    beginnings = [
        "1: stat: unknown key (did you mean start?)",
        "2: start: must be a string",
        "3: ports: must be greater than 0 and at most 65535",
        "5: [patterns] leads: is not a valid RE2 pattern: missing ): (a",
        "6: [patterns] no_leader: has an unknown named group 'view' (allowed: epoch)",
        "7: [patterns] votes: needs the named groups `leader` and `epoch`",
        "8: [clients] read_all is missing",
        '12: [guarantees] unique-leader: must be "always" or "strict" or "durable"',
        "12: [guarantees] unique-leader: needs a named group `epoch`",
        "13: [guarantees] convergence: must be a deadline",
        "14: [guarantees] evidence: needs a Python plug-in",
        "15: [guarantees] unique: unknown guarantee (did you mean unique-leader?)",
        "16: files: each name must be a relative path",
    ]
    for problem, beginning in zip(refused(tmp_path, text), beginnings, strict=True):
        assert problem.startswith(beginning)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "start is missing"),
        ('start = "x"', "patterns is missing"),
        ('start = "x"\npatterns = 3', "must be a table"),
        ('start = "x"\nclients = 3\n[patterns]\nleads = "x"', "clients: must be a table"),
        ('start = "x"\n[patterns]\nleads = ""', "is empty"),
        ('start = "x"\n[patterns]\nleads = "(?=x)"', "RE2"),
        ('start = "x"\nname = "a/b"\n[patterns]\nleads = "x"', "name: must consist of"),
        ('start = "x"\n[patterns]\nleads = "x"\n[guarantees]\ndurability = "always"', "needs a [clients] table"),
        ('start = "x"\n[patterns]\nleads = "x"\n[guarantees]\nconvergence = nan', "must be a deadline"),
    ],
)
def test_a_file_that_cannot_be_used_says_why(tmp_path: Path, text: str, message: str) -> None:
    assert message in "\n".join(refused(tmp_path, text))


def test_a_plan_names_the_file_relative_to_itself(tmp_path: Path) -> None:
    (tmp_path / "thing.toml").write_text(THING)
    (tmp_path / "plan.toml").write_text('system = "thing.toml"\nhosts.make = "lab:3"\n')
    plan = load(tmp_path / "plan.toml")
    assert plan.system == str(tmp_path / "thing.toml")
    assert f'system = "{plan.system}"' in plan.to_toml()


def test_the_command_line_takes_any_path(tmp_path: Path) -> None:
    path = tmp_path / "me@here,n3=x/thing.toml"
    path.parent.mkdir()
    path.write_text(THING)
    assert system_option.apply(Plan(), str(path)).system == str(path)


def test_a_plan_takes_the_file_along(tmp_path: Path) -> None:
    (tmp_path / "thing.toml").write_text(THING)
    (tmp_path / "run").mkdir()
    save(Plan(system=str(tmp_path / "thing.toml")), tmp_path / "run/plan.toml")
    (tmp_path / "thing.toml").unlink()
    assert load(tmp_path / "run/plan.toml").system == str(tmp_path / "run/thing.toml")


def test_the_plan_of_a_campaign_names_the_file_relative_to_itself(tmp_path: Path) -> None:
    (tmp_path / "thing.toml").write_text(THING)
    (tmp_path / "nightly.toml").write_text('[[targets]]\nname = "a"\nsystem = "thing.toml"\n')
    (target,) = toml_document.read(tmp_path / "nightly.toml", Plan)["targets"]
    assert target["system"] == str(tmp_path / "thing.toml")
