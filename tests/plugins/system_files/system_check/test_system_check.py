"""`onethrone system check` and `system init`: what they find in logs, in answers, and in the history of a short run."""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import Op
from onethrone.checker.model.results import Reason, Result
from onethrone.checker.verdict import Verdict
from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Ensemble, Node, Profile, System, Timing
from onethrone.nemesis import schedule as schedules
from onethrone.plugins.failover_times.rounds import Round
from onethrone.plugins.system_files import explain
from onethrone.plugins.system_files.findings import Finding
from onethrone.plugins.system_files.system_check import smoke_run
from tests.journeys.command import CommandResult, onethrone

HOSTS = ("n1", "n2", "n3")
THING = r"""
start = "thingd"
ready = "thingctl ping"
step_down = "thingctl resign"
[patterns]
leads = 'I lead term (?P<epoch>\d+)'
follows = '(?P<leader>\S+) leads term (?P<epoch>\d+)'
votes = 'granted my vote to (?P<leader>\S+) in (?P<epoch>\d+)'
alias = 'my id is (?P<alias>\w+)'
[events]
elected = "I lead"
snapshot = "took a snapshot"
"""
POLLED = """
start = "thingd"
[poll]
command = "thingctl status"
leads = { when = "role == 'leader'", epoch = "term" }
"""


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def check(file: str, *logs: str, options: Iterable[str] = ()) -> CommandResult:
    Path("thing.toml").write_text(file)
    registry.load.cache_clear()
    for number, log in enumerate(logs):
        Path(f"{number}.log").write_text(log)
    return onethrone("system", "check", "thing.toml", *(f"--log={n}.log" for n in range(len(logs))), *options)


def found(result: CommandResult, code: str) -> list[dict[str, Any]]:
    return [finding for finding in result.json["findings"] if finding["code"] == code]


# ---- logs ------------------------------------------------------------------------------------------------------------


def test_each_line_shows_its_meaning_and_the_values_that_it_set() -> None:
    log = "noise\n10.42.0.3:7000 leads term 7\nI lead term 8\n"
    lines = check(THING, log, options=["--server=2"]).expect(0).stdout.splitlines()
    assert lines[:5] == [
        "n2",
        "  line 2: follows n3 in epoch 7   <- follows leader=10.42.0.3:7000 epoch=7",
        "    | 10.42.0.3:7000 leads term 7",
        "  line 3: is leader in epoch 8   <- leads epoch=8",
        "    | I lead term 8",
    ]


def test_a_quoted_line_keeps_its_spaces_so_that_a_pattern_copied_from_it_matches() -> None:
    assert "| server.loop.run  leader\n" in check(THING, "server.loop.run  leader\n").stdout
    assert "| a  b: I lead term 8\n" in check(THING, "a  b: I lead term 8\n").stdout


def test_of_the_lines_that_change_nothing_one_is_shown_for_each_pattern() -> None:
    log = "".join(f"I lead term 8, {word}\n" for word in ("first", "second", "third")) + "my id is x\n"
    shown = check(THING, log).stdout.partition("\nPatterns")[0]
    assert [word in shown for word in ("first", "second", "third", "my id is x")] == [True, True, False, True]


def test_addresses_can_be_given() -> None:
    log = "192.168.0.9 leads term 7\n"
    assert found(check(THING, log, options=["--json"]), "unknown-name")
    assert "follows n3" in check(THING, log, options=["--addresses=192.168.0.7,192.168.0.8,192.168.0.9"]).stdout


def test_the_log_of_a_run_has_its_server_its_addresses_and_the_names_in_the_other_logs() -> None:
    ensemble = {host: {"sid": sid, "address": f"172.16.0.{sid}"} for sid, host in enumerate(("a", "b", "c"), 1)}
    run = {"index": 0, "time": 0, "process": "controller", "type": "info", "f": "run", "value": {"ensemble": ensemble}}
    logs = {"b": "zeta leads term 1\n172.16.0.1 leads term 2\n", "c": "my id is zeta\n"}
    for host, log in logs.items():
        Path("run", host).mkdir(parents=True)
        Path("run", host, "server.log").write_text(log)
    Path("run/history.jsonl").write_text(json.dumps(run) + "\n")
    servers = check(THING, options=["--log=run/b/server.log", "--json"]).json["servers"]
    assert list(servers) == ["b"]
    assert [line["meaning"] for line in servers["b"]["lines"]] == ["follows c in epoch 1", "follows a in epoch 2"]
    assert check(THING, options=["--log=run", "--json"]).json["servers"]["c"]["names"] == ["c", "zeta"]


@pytest.mark.parametrize(
    ("logs", "problems"),
    [
        (("my id is x\nI lead term 1", "x leads term 1", "x leads term 1"), []),
        (("I lead term 1", "x leads term 1", "n1 leads term 1"), ["unknown-name"]),
        (("I lead term 1", "granted my vote to x in 1\nn1 leads term 1", "n1 leads term 1"), ["unknown-name"]),
        (("my id is x\nI lead term 1", "my id is x\nn1 leads term 1", "n1 leads term 1"), ["shared-name"]),
        (("I lead term 1", "n1 leads term 1", "noise"), ["no-state"]),
        (("noise", "n1 leads term 1", "n1 leads term 1"), ["no-leader"]),
    ],
)
def test_mistakes_in_the_logs_of_a_cluster_are_problems(logs: tuple[str, ...], problems: list[str]) -> None:
    result = check(THING, *logs, options=["--json"]).expect(2 if problems else 0)
    assert [finding["code"] for finding in result.json["findings"] if finding["level"] == "problem"] == problems


@pytest.mark.parametrize(("term", "noted"), [(1, False), (2, True)])
def test_a_term_that_the_leader_never_reports_is_noted(term: int, noted: bool) -> None:
    result = check(THING, "I lead term 1", f"n1 leads term {term}", "n1 leads term 1", options=["--json"])
    assert bool(found(result, "epoch-not-led")) == noted


def test_a_pattern_that_never_matched_comes_with_the_lines_that_it_nearly_matched() -> None:
    result = check(THING, "compacting\nI lead term 1\ngranted vote to n2 in 1\n", options=["--json"]).expect(0)
    missed = {finding["subject"]: finding.get("quotes") for finding in found(result, "never-matched")}
    assert missed["[patterns] votes"] == ["granted vote to n2 in 1"]
    assert "[patterns] leads" not in missed
    assert [finding["subject"] for finding in found(result, "event-seen")] == ["elected"]
    assert [finding["subject"] for finding in found(result, "event-never-seen")] == ["vote granted", "snapshot"]


def test_a_log_without_a_leader_shows_the_lines_that_look_like_an_election() -> None:
    result = check(THING, "listening\nwon the election for term 3\ncompacting\n", options=["--json"]).expect(2)
    assert found(result, "no-leader")[0]["quotes"] == ["won the election for term 3"]


def test_a_saved_answer_is_parsed_as_a_whole() -> None:
    Path("status").write_text('{\n"term": 5,\n"role": "leader"\n}')
    assert "is leader in epoch 5   <- leads epoch=5" in check(POLLED, options=["--poll=status"]).expect(0).stdout
    assert "no [poll] patterns" in check(THING, options=["--poll=status"]).expect(254).stderr
    Path("status").write_text('{"term": 5, "role": "Leader"}')
    assert '| {"term": 5, "role": "Leader"}' in check(POLLED, options=["--poll=status"]).expect(2).stdout


def test_a_long_answer_is_shown_by_its_fields_about_the_election() -> None:
    Path("status").write_text(json.dumps({"config": "x" * 500, "raft": {"role": "leader", "term": 5}}))
    assert 'raft.role: "leader", raft.term: 5' in check(POLLED, options=["--poll=status"]).expect(2).stdout


def test_what_a_server_left_on_its_disk_is_shown_and_so_is_a_pattern_that_misses_it() -> None:
    text = THING + "[stored]\ncommand = \"cat state\"\nepoch = 'term=(?P<epoch>\\d+)'\n"
    assert "had epoch 4 on disk" in check(text, 'onethrone> {"stored": "term=4"}').stdout
    missed = found(check(text, 'onethrone> {"stored": "Term: 4"}', options=["--json"]), "never-matched")
    assert [(finding["subject"], finding["quotes"]) for finding in missed] == [("[stored] epoch", ["Term: 4"])]


def test_a_server_that_never_gets_ready_is_not_blamed_on_the_patterns() -> None:
    result = check(THING, 'onethrone> {"started": 7, "held": true}\nI lead term 1\n', options=["--json"]).expect(2)
    assert [finding["code"] for finding in result.json["findings"] if finding["level"] == "problem"] == ["never-ready"]


def test_lines_that_count_only_once_the_server_is_ready_are_explained() -> None:
    log = 'onethrone> {"started": 7, "held": true}\nI lead term 1\nonethrone> {"ready": true}\n'
    assert (
        "line 3: is leader in epoch 1\n    | (the server is ready, so the state from its earlier lines"
        in check(THING, log).stdout
    )


@pytest.mark.parametrize(("answer", "notes"), [("null", 1), ('""', 0)])
def test_a_poll_that_hangs_is_noted(answer: str, notes: int) -> None:
    log = f'onethrone> {{"answer": {answer}, "at_s": 40778.514, "took_s": 5.004}}\n'
    assert len(found(check(POLLED, log, options=["--json"]), "poll-unanswered")) == notes


@pytest.mark.parametrize("options", [["--hosts=lab:3"], ["--addresses=a,b"], ["--set=w=1"], ["--log=none"]])
def test_wrong_options_are_refused(options: list[str]) -> None:
    check(THING, "", options=options).expect(254)


# ---- the history of the run ------------------------------------------------------------------------------------------


def thing(text: str = THING) -> System:
    Path("thing.toml").write_text(text)
    registry.load.cache_clear()
    return registry.create("thing.toml", None, Ensemble({host: Node(host, n) for n, host in enumerate(HOSTS, 1)}))


def test_the_schedule_asks_a_leader_to_step_down_only_if_it_can() -> None:
    for text, fault_types in ((THING, ["kill", "partition", "step-down"]), (POLLED, ["kill", "partition"])):
        schedule = schedules.parse(smoke_run.schedule_for(thing(text), HOSTS).to_json())
        assert [fault.type for fault in schedule.faults] == fault_types


@pytest.mark.parametrize(
    ("keys", "has_spares", "replacements"),
    [
        ("", False, ["voter same"]),
        ("same_host = false", False, []),
        ("add_learner = 'x'\npromote = 'x'", True, ["voter spare", "learner spare"]),
    ],
)
def test_the_schedule_tries_each_way_to_join(keys: str, has_spares: bool, replacements: list[str]) -> None:
    system = thing(f"{THING}\n[membership]\nlist = 'x'\nadd = 'x'\nremove = 'x {{member_id}}'\n{keys}")
    schedule = schedules.parse(smoke_run.schedule_for(system, HOSTS, has_spares=has_spares).to_json())
    assert [f"{fault.params['join']} {fault.params['onto']}" for fault in schedule.faults[3:]] == replacements


def problems_of(findings: Iterable[Finding]) -> list[str]:
    return [finding.code for finding in findings if finding.level == "problem"]


WORKING = {
    "write": ("create", "ok", 1),
    "read": ("read", "ok", [1, 1]),
    "read_all": ("read-all", "ok", [[1, 1]]),
    "missing": ("read", "ok", [0, None]),
}


@pytest.mark.parametrize(
    ("changes", "problems"),
    [
        ({}, []),
        ({"write": ("create", "info", 1)}, ["write-fails"]),
        ({"read": ("read", "ok", [1, None])}, ["read-fails"]),
        ({"read": ("read", "ok", [1, 11])}, ["read-garbage"]),
        ({"missing": ("read", "info", [0, None])}, ["missing-fails"]),
        ({"missing": ("read", "ok", [0, 404])}, ["missing-is-garbage"]),
        ({"read_all": ("read-all", "info", None)}, ["read-all-fails"]),
        ({"read_all": ("read-all", "ok", [])}, ["read-all-incomplete"]),
    ],
)
def test_each_operation_of_a_client_is_checked(changes: dict[str, Any], problems: list[str]) -> None:
    steps: Iterable[Any] = (WORKING | changes).values()
    ops: list[Op] = []
    for f, outcome, value in steps:
        ops += [Op(0, 0, 1, "invoke", f, value, server="n1"), Op(0, 0, 1, outcome, f, value, server="n1")]
    assert problems_of(smoke_run.check_clients(ops, ["n1"])) == problems


@pytest.mark.parametrize(
    ("outcome", "role", "code"),
    [("ok", "LOOKING", "steps-down"), ("ok", "LEADING", "step-down-ignored"), ("fail", "LEADING", "step-down-fails")],
)
def test_a_request_to_step_down_is_checked_by_its_effect(outcome: Any, role: str, code: str) -> None:
    fault = {"fault": smoke_run.STEP_DOWN, "step": "start", "hosts": ["n1"], "evidence": {"n1": {"answer": "done"}}}
    ops = [
        Op(0, 0, "controller", "info", "run", {"ensemble": {"n1": {"sid": 1}}}),
        Op(1, 0, "n1", "info", "state", {"role": "LEADING", "epoch": 3}),
        Op(2, 0, "nemesis", "invoke", "step-down", fault),
        Op(3, 0, "nemesis", outcome, "step-down", fault),
        Op(4, 0, "n1", "info", "state", {"role": role, "epoch": 3}),
    ]
    assert [finding.code for finding in smoke_run.check_commands(ops, thing())] == [code]


@pytest.mark.parametrize(
    ("outcome", "codes", "members"),
    [("ok", ["change-works", "list-works"], ["n1", "n2"]), ("info", ["change-fails", "list-fails"], ["n1"])],
)
def test_a_membership_change_is_checked_by_the_lists(outcome: Any, codes: list[str], members: list[str]) -> None:
    step = {"change": "f4.1", "action": "add-voter", "host": "n2"}
    ops = [
        Op(0, 0, "controller", "info", "run", {"ensemble": {"n1": {"sid": 1}, "n2": {"sid": 2, "role": "spare"}}}),
        Op(1, 0, "controller", "invoke", "reconfigure", step),
        *([Op(2, 0, "n1", "info", "members", {"voters": members})] if outcome == "ok" else []),
        Op(3, 0, "controller", outcome, "reconfigure", step),
    ]
    assert [finding.code for finding in smoke_run.check_commands(ops, thing())] == codes
    assert smoke_run.last_members(ops) == members


def test_each_guarantee_is_checked_or_says_why_not() -> None:
    run = {"unjudged": ["votes", "convergence"], "why": {}}
    unread = Result("stepping-down", "unknown", inconclusive=[Reason("not-reported", "no report")], checked=False)
    results = [
        Result("unique-leader", True),
        Result("votes", "unknown", checked=False),
        Result("linearizable-reads", True, checked=False),
        Result("convergence", True, stats={"deadline_s": 9, "longest_without_leader_s": 2.5}, checked=False),
        unread,
    ]
    needs = explain.guarantee_needs(thing(POLLED))
    ops, verdict = [Op(0, 0, "controller", "info", "run", run)], Verdict(True, "", [], results, [], {}, {})
    findings = list(smoke_run.check_guarantees(ops, verdict, needs))
    assert [one.code for one in findings] == ["held", "not-enforced", "not-enforced", "could-enforce", "cannot-check"]
    assert "needs a [clients]" in findings[2].message
    assert 'convergence = "10s"' in findings[3].remedy


@pytest.mark.parametrize(
    ("fault", "outcome", "code"),
    [
        (smoke_run.KILL, "no leader", "no-failover"),
        (smoke_run.KILL, "led", "detect-too-short"),
        (smoke_run.PARTITION, "no leader", "detect-too-short"),
    ],
)
def test_a_first_failover_that_fails_points_to_learners(fault: str, outcome: Any, code: str) -> None:
    rounds, verdict = [Round(outcome, "run", 2.0, 20_000, fault=fault)], Verdict(True, "", [], [], [], {}, {})
    (finding,) = smoke_run.check_times([], rounds, verdict, Profile("thing", (), Timing(detect_s=1)))
    assert (finding.code, "learner" in finding.remedy) == (code, code == "no-failover")


@pytest.mark.slow
@pytest.mark.lab
def test_a_server_that_exits_ends_the_check_and_shows_its_last_lines() -> None:
    text = 'start = "test {sid} = 2 || exec sleep 600; echo unknown flag --peers; exit 2"\npatterns.leads = "I lead"\n'
    result = check(text, options=["--hosts=lab:3", "--json"]).expect(2)
    assert [finding["code"] for finding in result.json["findings"]] == ["no-start", "last-lines"]
    assert found(result, "no-start")[0]["message"].startswith("n2 refused to start")
    assert found(result, "last-lines")[0]["quotes"] == ["unknown flag --peers"]
    assert Path(result.json["run"], "n3/server.log").is_file()


# ---- system init -----------------------------------------------------------------------------------------------------


def test_the_template_is_valid_with_and_without_its_comments_and_never_overwrites() -> None:
    onethrone("system", "init").expect(0)
    path = Path("my-system.toml")
    assert onethrone("system", "check", path).expect(0).stderr == ""
    template = path.read_text()
    keys = [line.removeprefix("# ") if line[2:3] in '["' or " = " in line else line for line in template.split("\n")]
    path.write_text("\n".join(keys))
    assert "already exists" in onethrone("system", "init").expect(254).stderr
    Path("build").mkdir()
    Path("build/my-server").touch()
    registry.load.cache_clear()
    assert "durability (always)" in onethrone("system", "check", path).expect(0).stdout


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name in registry.names() if registry.is_installed_file(name)])
def test_a_copy_from_the_catalog_is_complete(name: str) -> None:
    Path("folder").mkdir()
    onethrone("system", "init", "folder/mine.toml", "--from", name).expect(0)
    onethrone("system", "check", "folder/mine.toml").expect(0)


@pytest.mark.parametrize("arguments", [["--from=etcd"], ["thing.txt"], ["a\nb.toml"], ["none/thing.toml"]])
def test_init_refuses_what_it_cannot_write_and_leaves_nothing(arguments: list[str]) -> None:
    onethrone("system", "init", *arguments).expect(254)
    assert list(Path().iterdir()) == []
