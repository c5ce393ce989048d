"""Forged histories that once got a wrong verdict, each paired with a nearly identical control history.

Each begins with three servers: n3 is established in epoch 1 with full evidence, n1 and n2 follow it.
"""

from __future__ import annotations

import resource
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import HistoryError
from onethrone.checker.history.reader import WHY_MAX
from tests.checker.history_builder import HistoryBuilder, good, partition
from tests.checker.led_history import led


def violated_with(n3_reports: list[dict[str, Any]], folder: Path) -> list[str]:
    """What is broken when n3 reports these states as LEADING, two seconds apart, the first at 2 s."""
    builder = led()
    for n, report in enumerate(n3_reports):
        at = 2.0 + 2 * n
        builder.add("n3", "info", "state", {"role": "LEADING", **report}, at=at)
    builder.end(at=2.0 + 2 * len(n3_reports))
    return list(builder.check(folder).violated)


ESTABLISHED = {"epoch": 1, "established": True, "phase": "broadcast"}


# ---- what a leader does not say --------------------------------------------------------------------------------------


@pytest.mark.parametrize("report", [{}, {"epoch": 1}, {"established": None}, {"phase": "broadcast"}, {"last_zxid": 7}])
def test_a_leader_that_does_not_say_whether_it_is_established_takes_no_epoch_anew(
    report: dict[str, Any], tmp_path: Path
) -> None:
    assert violated_with([report, ESTABLISHED], tmp_path) == []


@pytest.mark.parametrize("report", [{"established": False}, {"phase": "discovery"}, {"epoch": 2}])
def test_a_leader_that_says_it_was_not_established_takes_the_epoch_anew(report: dict[str, Any], tmp_path: Path) -> None:
    assert "unique-leader" in violated_with([report, ESTABLISHED], tmp_path)


@pytest.mark.parametrize("report", [{}, {"epoch": 1}, {"phase": "broadcast"}])
def test_a_leader_that_says_only_its_role_is_not_held_to_be_none(report: dict[str, Any], tmp_path: Path) -> None:
    assert violated_with([report] * 4, tmp_path) == []


@pytest.mark.parametrize(
    "report", [{"established": False}, {"phase": "discovery"}, {"phase": "synchronization"}, {"epoch": 2}]
)
def test_a_leader_that_its_followers_cannot_follow_is_none(report: dict[str, Any], tmp_path: Path) -> None:
    assert violated_with([report] * 4, tmp_path) == ["convergence"]


def test_servers_that_say_only_their_roles_violate_nothing_and_show_nothing(tmp_path: Path) -> None:
    builder = HistoryBuilder(3)
    for host, role in (("n3", "LEADING"), ("n1", "FOLLOWING"), ("n2", "FOLLOWING")):
        builder.add(host, "info", "state", {"role": role}, at=0.5)
    builder.end(at=9.0)
    verdict = builder.check(tmp_path)
    assert (list(verdict.violated), verdict.valid) == ([], "unknown")
    assert "no leader was ever elected" in verdict.reasons


@pytest.mark.parametrize(("leader", "wrong"), [("2", []), (2, []), ("3", ["evidence"]), (3, ["evidence"])])
def test_whom_a_vote_is_for_may_stand_in_quotes(leader: Any, wrong: list[str], tmp_path: Path) -> None:
    builder = led()
    for host in builder.hosts:
        builder.state(host, at=2.0)
    builder.elect("n2", epoch=2, at=2.1, votes={"1": {"leader": leader}, "2": {"leader": leader}})
    builder.end(at=9.0)
    assert list(builder.check(tmp_path).violated) == wrong


# ---- what makes no sense ---------------------------------------------------------------------------------------------


def refused(builder: HistoryBuilder, folder: Path) -> str:
    with pytest.raises(HistoryError) as caught:
        builder.check(folder)
    return str(caught.value)


@pytest.mark.parametrize("result", [True, "1", 1.0, [1]])
def test_a_read_returns_a_number_or_null(result: Any, tmp_path: Path) -> None:
    builder = led()
    builder.create(1, at=1)
    builder.add(2, "ok", "read", [1, result], at=2, server="n1")
    assert "must be a number or null" in refused(builder, tmp_path)


@pytest.mark.parametrize("process", ["controller", 0, "n9"])
@pytest.mark.parametrize("f", ["state", "started", "stopped", "healed", "toggle"])
def test_only_a_host_reports_what_a_server_does(process: int | str, f: str, tmp_path: Path) -> None:
    builder = led()
    builder.add(process, "info", f, {"role": "LOOKING"}, at=2)
    assert f"{process!r} reports '{f}', but it is not a host in the run's ensemble" in refused(builder, tmp_path)


@pytest.mark.parametrize("process", ["controller", "n1", "n9", "7"])
def test_only_a_number_is_a_client(process: str, tmp_path: Path) -> None:
    """A create that is passed over would be a value that nobody misses."""
    builder = led()
    builder.add(process, "ok", "create", 7, at=2)
    assert "it is not a client (client processes are numbers)" in refused(builder, tmp_path)


@pytest.mark.parametrize("process", [0, "n1", "n9"])
@pytest.mark.parametrize("f", ["phase", "end"])
def test_only_the_controller_says_how_far_the_run_is(process: int | str, f: str, tmp_path: Path) -> None:
    builder = led()
    builder.add(process, "info", f, {"phase": "end"}, at=2)
    assert "it is not the controller" in refused(builder, tmp_path)


@pytest.mark.parametrize("process", ["controller", 0, "n1", "n9"])
def test_an_f_that_nobody_says_is_counted_and_passed_over(process: int | str, tmp_path: Path) -> None:
    builder = good()
    builder.add(process, "info", "weather", at=2)
    verdict = builder.check(tmp_path)
    assert (verdict.valid, verdict.counts["unknown_f"]) == (True, {"weather": 1})


@pytest.mark.parametrize("f", ["state", "create", "end", "weather"])
def test_the_nemesis_says_what_it_likes(f: str, tmp_path: Path) -> None:
    builder = good()
    builder.fault("f9", f, [], begin=2.5, end=2.6)
    assert builder.check(tmp_path).valid is True


@pytest.mark.parametrize("settings", [{"tick_ms": 10**17}, {"init_limit": 10**17}, {"tick_ms": 10**300}])
def test_settings_from_which_a_deadline_of_centuries_follows_are_refused(
    settings: dict[str, Any], tmp_path: Path
) -> None:
    builder = led(settings={"tick_ms": 100, "init_limit": 5, "sync_limit": 2} | settings)
    assert "settings: these values result in a deadline of more than" in refused(builder, tmp_path)


@pytest.mark.parametrize("sid", ["9" * 5000, "٣", "x"])
def test_a_weight_is_of_a_sid(sid: str, tmp_path: Path) -> None:
    rule = {"kind": "hierarchical", "groups": {"a": [1, 2, 3]}, "weights": {sid: 1}}
    assert "is not a server ID" in refused(led(quorum=rule), tmp_path)


def test_what_a_refusal_quotes_is_one_short_line_whatever_the_history_says(tmp_path: Path) -> None:
    builder = led()
    builder.add("n1", "info", "state", {"role": "LOOK\nING\x1b[2J" + "x" * 9000}, at=2)
    why = refused(builder, tmp_path).removeprefix(str(tmp_path))
    assert len(why) < WHY_MAX + 50
    assert why.isprintable()
    assert r"LOOK\nING\x1b[2J" in why


@pytest.mark.parametrize("type", ["invoke", "ok", "fail"])
@pytest.mark.parametrize(("process", "f"), [("n1", "state"), ("n1", "stopped"), ("controller", "phase")])
def test_a_report_is_neither_asked_nor_answered(process: str, f: str, type: str, tmp_path: Path) -> None:
    """Else one that `fail` says did not happen would count as if it had."""
    builder = led()
    builder.add(process, type, f, {"role": "LOOKING", "phase": "storm"}, at=2)
    assert f"'{f}' is a report, so its type must be 'info', not '{type}'" in refused(builder, tmp_path)


# ---- quorums ---------------------------------------------------------------------------------------------------------


def test_groups_count_for_a_hierarchical_quorum_alone(tmp_path: Path) -> None:
    """n1 is isolated; by groups, it would be all of the quorum."""

    def violated(**rule: Any) -> list[str]:
        builder = led(quorum={"groups": {"a": [1], "b": [2], "c": [3]}, "weights": {"2": 0, "3": 0}, **rule})
        builder.fault("f1", "partition", partition("n1", "n2 n3"), begin=2.0)
        builder.state("n1", at=2.3)
        builder.end(at=9.0)
        return list(builder.check(tmp_path).violated)

    assert violated(kind="majority") == []
    assert "stepping-down" in violated(kind="hierarchical")


def test_a_quorum_says_its_kind(tmp_path: Path) -> None:
    assert "kind" in refused(led(quorum={"groups": {"a": [1, 2, 3]}}), tmp_path)


# ---- null, and memory ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("field", ["quorum", "bounds", "unjudged", "name", "seed", "system", "schema"])
def test_a_field_of_the_run_that_is_null_is_absent(field: str, tmp_path: Path) -> None:
    builder = good()
    builder.ops[0].value[field] = None
    assert builder.check(tmp_path).valid is True


@pytest.mark.slow
def test_values_far_apart_need_little_memory(tmp_path: Path) -> None:
    """A history of 4 MB once took more than a gigabyte."""
    builder = led()
    for n in range(20_000):
        builder.create(n << 16, at=2 + n / 10_000)
    path = builder.write(tmp_path / "history.jsonl")
    limit = 400 << 20
    done = subprocess.run(
        [
            sys.executable,
            "-c",
            "import sys; from onethrone.checker.verdict import check; check(sys.argv[1])",
            str(path),
        ],
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_AS, (limit, limit)),
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, "")
