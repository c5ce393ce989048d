"""`import` quotes each line with its own file and time, and labels its guesses.  All lines here are made up."""

from __future__ import annotations

import json
import re
import tomllib
from pathlib import Path

import pytest

from onethrone.plugins.incidents.analysis.summarize import summarize_history
from onethrone.plugins.incidents.importer import guess
from onethrone.plugins.incidents.importer.parts import BUFFER_MAX
from onethrone.plugins.incidents.report.terminal_text import brief, render
from tests.plugins.incidents.importer.logs import Import, import_paths, import_texts
from tests.support.paths import ROOT

REDIS = "9:S 04 Mar 2031 10:{}.000 {}"
SENTINEL = "7:X 04 Mar 2031 10:{}.000 # {}"
KLOG = "I0304 10:{}.000000       1 leaderelection.go:1] {}"
PATRONI = "2031-03-04 10:{},000 {}"
HCLOG = "2031-03-04T10:{}.000Z [INFO]  storage.raft: {}"

ELECTION = (
    "00:20 * Start of election delayed for 300 milliseconds (rank #0, offset 900).",
    "00:21 * Failover election won: I'm the new master.",
)
MANUAL_FAILOVER = (
    "00:00 Executing user requested FAILOVER of 'carts'",
    "00:00 +try-failover master carts 10.9.0.1 6379",
    "00:00 +elected-leader master carts 10.9.0.1 6379",
    "00:01 +selected-slave slave 10.9.0.2:6379 10.9.0.2 6379 @ carts 10.9.0.1 6379",
)
LEADS = "00:00 INFO: no action. I am (a), the leader with the lock"


def log(layout: str, *lines: str) -> str:
    """A log from lines such as "01:30 message", which begin with the minute and the second."""
    return "".join(layout.format(line[:5], line[6:]) + "\n" for line in lines)


def rows(result: Import) -> dict[str, str]:
    """The text under each heading of the summary.  The headline has the key ""."""
    headline, *rest = re.split(r"\n  (\S.{9})  ", brief(result.folder, result.verdict))
    return {"": headline} | {label.strip(): text for label, text in zip(rest[::2], rest[1::2], strict=True)}


@pytest.mark.parametrize("other_lines", [0, BUFFER_MAX])
def test_a_warning_keeps_its_own_time(tmp_path: Path, other_lines: int) -> None:
    between = ["00:10 * Connection with master lost.", *(f"00:11 * {n} changes saved" for n in range(other_lines))]
    result = import_texts(tmp_path, {"a": log(REDIS, "00:05 # Disk is filling up", *between, *ELECTION)})
    times = [(op.value["kind"], result.wall_time(op.time)[11:19]) for op in result.ops if op.f == "symptom"]
    assert times == [("warning", "10:00:05"), ("peer-closed", "10:00:10")]


def test_a_quote_names_the_rotated_file_that_has_the_line(tmp_path: Path) -> None:
    (tmp_path / "a.log.1").write_text(log(REDIS, "00:04 * Cluster state changed: ok", "00:05 # Disk is filling up"))
    (tmp_path / "a.log").write_text(log(REDIS, *ELECTION))
    text = rows(import_paths(tmp_path, tmp_path / "a.log", tmp_path / "a.log.1"))["Log lines"]
    assert '10:00:05 a.log.1: "Disk is filling up"' in text
    assert '10:00:20 a.log: "Start of election delayed' in text


def test_a_quote_shows_its_own_time_if_the_history_has_another(tmp_path: Path) -> None:
    text = log(PATRONI, LEADS, "00:10 INFO: Lock owner: None; I am a", "00:50 INFO: promoted self to leader")
    result = import_texts(tmp_path, {"a": text}, since="10:00:30")
    assert 'a.log, logged at 10:00:10: "Lock owner: None; I am a"' in rows(result)["Log lines"]


def test_the_cause_is_a_guess_next_to_the_line_that_suggests_it(tmp_path: Path) -> None:
    lines = "00:00 entering leader state: x", "05:00 failed to contact quorum of nodes, stepping down"
    result = import_texts(tmp_path, {"a": log(HCLOG, *lines)})
    assert rows(result)["Guess"] == "a lost its quorum."
    assert rows(result)["Log lines"] == '10:05:00 a.log: "failed to contact quorum of nodes, stepping down"'
    assert "Guess: a lost its quorum." in render(result.folder, result.verdict)


def test_a_quote_keeps_the_fields_of_a_json_line(tmp_path: Path) -> None:
    def line(at: str, message: str, **fields: str) -> str:
        head = {"@level": "warn", "@module": "storage.raft", "@timestamp": f"2031-03-04T10:{at}.000000Z"}
        return json.dumps(head | {"@message": message} | fields) + "\n"

    text = line("00:00", "entering leader state") + line("05:00", "peer has newer term, stopping", peer="safe-c")
    text += line("05:00", "entering follower state")
    assert 'stopping: peer=safe-c"' in rows(import_texts(tmp_path, {"a": text}))["Log lines"]


@pytest.mark.parametrize(
    ("reason", "cause", "fault_types"),
    [
        ("context deadline exceeded", "a could not renew its lease in time.", ["slow-store"]),
        ("timed out waiting for the condition", "a could not renew its lease in time.", ["slow-store"]),
        ("context canceled", "a stepped down.", []),
    ],
)
def test_a_failed_renewal_keeps_its_reason(tmp_path: Path, reason: str, cause: str, fault_types: list[str]) -> None:
    lines = "00:00 successfully acquired lease shop/billing", f"30:17 failed to renew lease shop/billing: {reason}"
    result = import_texts(tmp_path, {"a": log(KLOG, *lines)})
    guess.write(result.folder, summarize_history(result.folder))
    faults = [
        fault for path in result.folder.glob("schedule.toml") for fault in tomllib.loads(path.read_text())["fault"]
    ]
    assert (rows(result)["Guess"], [fault["type"] for fault in faults]) == (cause, fault_types)
    assert rows(result)["Log lines"] == f'10:30:17 a.log: "{lines[1][6:]}"'


@pytest.mark.parametrize("ending", [[], ["00:17 INFO: demoting self because DCS is not accessible and I was a leader"]])
def test_a_lost_dcs_and_a_failed_failsafe_check_are_quoted(tmp_path: Path, ending: list[str]) -> None:
    lines = [
        "00:11 ERROR: Request to server http://etcd-1:2379 failed: MaxRetryError('Connection refused')",
        "00:12 ERROR: Error communicating with DCS",
        "00:16 WARNING: Request failed to c: POST http://c:8008/patroni (ReadTimeoutError with url: /failsafe)",
    ]
    text = rows(import_texts(tmp_path, {"a": log(PATRONI, LEADS, *lines, *ending)}))["Log lines"]
    assert '10:00:12 a.log: "Error communicating with DCS"' in text or "DCS is not accessible" in text
    assert '10:00:16 a.log: "Request failed to c: POST' in text


@pytest.mark.parametrize(("at", "is_guessed"), [("00:16", True), ("00:05", False), ("30:00", False)])
def test_a_failed_request_soon_after_a_lost_dcs_is_a_failsafe_check(tmp_path: Path, at: str, is_guessed: bool) -> None:
    lines = ["00:12 ERROR: Error communicating with DCS", f"{at} WARNING: Request failed to c: POST http://c/patroni"]
    shown = rows(import_texts(tmp_path, {"a": log(PATRONI, LEADS, *sorted(lines))}))
    assert (
        shown.get("Guess") == "a could not reach the lock service, and its failsafe check of c failed."
    ) == is_guessed


def test_a_failed_manual_failover_is_the_headline(tmp_path: Path) -> None:
    abort = "00:05 -failover-abort-slave-timeout master carts 10.9.0.1 6379"
    shown = rows(import_texts(tmp_path, {"s1": log(SENTINEL, *MANUAL_FAILOVER, abort)}))
    assert shown[""] == "A failover failed at 10:00:05."


def test_a_manual_failover_without_an_end_is_the_headline(tmp_path: Path) -> None:
    shown = rows(import_texts(tmp_path, {"s1": log(SENTINEL, *MANUAL_FAILOVER)}))
    assert shown[""].startswith("A manual failover to 10.9.0.2:6379 began at 10:00:00, but Onethrone found no sign")
    assert "10:00:00 s1.log: \"Executing user requested FAILOVER of 'carts'\"" in shown["Log lines"]


@pytest.mark.parametrize(
    "end",
    ["+switch-master carts 10.9.0.1 6379 10.9.0.2 6379", "-failover-abort-slave-timeout master carts 10.9.0.1 6379"],
)
def test_a_manual_failover_with_an_end_is_not_called_unfinished(tmp_path: Path, end: str) -> None:
    shown = rows(import_texts(tmp_path, {"a": log(SENTINEL, *MANUAL_FAILOVER, f"00:05 {end}")}))
    assert "no sign that it finished" not in str(shown)
    assert "user requested FAILOVER" in shown["Log lines"]


def test_a_switchover_without_an_end_is_the_headline(tmp_path: Path) -> None:
    text = log(PATRONI, LEADS, "00:05 INFO: received switchover request with leader=pg candidate=b scheduled_at=None")
    shown = rows(import_texts(tmp_path, {"pg": text.replace("(a)", "(pg)")}))
    assert shown[""].startswith("A leadership transfer began at 10:00:05, but Onethrone found no sign")
    assert "candidate=b" in shown["Log lines"]


@pytest.mark.parametrize("name", ["zk-control", "zk-zxid-rollover", "kraft", "nats-default-level", "vault-deposed"])
def test_every_state_quotes_words_from_its_log(tmp_path: Path, name: str) -> None:
    path = ROOT / f"tests/logs/{name}.log"
    reasons = [op.value.get("reason") for op in import_paths(tmp_path, path).ops if op.f == "state"]
    assert [reason for reason in reasons if not reason or reason not in path.read_text()] == []


def test_a_line_is_quoted_once(tmp_path: Path) -> None:
    text = rows(import_paths(tmp_path, ROOT / "tests/logs/zk-control.log"))["Log lines"]
    assert text.count("Exception when following the leader") == 1


def test_a_line_with_two_meanings_is_listed_once(tmp_path: Path) -> None:
    result = import_paths(tmp_path, ROOT / "tests/logs/vault-deposed.log")
    others = render(result.folder, result.verdict).partition("Other events")[2]
    assert others.count("time=2.500871204s") == 1


def test_a_reason_from_an_earlier_line_keeps_that_line_s_time(tmp_path: Path) -> None:
    lines = "00:00 LEADING", "05:00 Shutdown called. For the reason zxid rolled", "05:09 LOOKING"
    result = import_texts(
        tmp_path, {"a": log("2031-03-04 10:{},000 [myid:1] - INFO  [main:QuorumPeer@1] - {}", *lines)}
    )
    assert re.search(r'10:05:00[^"]*"Shutdown called', rows(result)["Log lines"])


def test_a_warning_after_a_transfer_without_an_end_is_quoted(tmp_path: Path) -> None:
    lines = "00:05 # Manual failover user request accepted.", "00:10 # Manual failover timed out."
    result = import_texts(tmp_path, {"r": log(REDIS, "00:00 * Cluster state changed: ok", *lines)})
    assert '10:00:10 r.log: "Manual failover timed out."' in rows(result)["Log lines"]
