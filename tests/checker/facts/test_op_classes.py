"""The classes of clients' ops give `availability` to a custom workload.  Its deadline is 5.2 s here."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.facts import clients
from onethrone.checker.live.watch import ConvergenceWatch
from tests.checker.history_builder import HistoryBuilder, partition


def custom(**run: Any) -> HistoryBuilder:
    """n3 leads for 40 s."""
    builder = HistoryBuilder(
        3, **{"workload": "checks.py:Puts", "unjudged": ["durability"], "client_timeout_s": 2} | run
    )
    builder.elect("n3", epoch=1, at=0.5)
    builder.fault("f0", "partition", partition("n1", "n2 n3"), begin=1.1, end=1.2)
    for phase, at in (("storm", 1), ("majority", 30), ("everyone", 35), ("end", 40)):
        builder.phase(phase, at=at)
    builder.end(at=41)
    return builder


def send(
    builder: HistoryBuilder, f: str, outcome: str, times: Iterable[float], server: str | None = "n1"
) -> HistoryBuilder:
    for at in times:
        builder.add(7, "invoke", f, {"key": "k"}, at=at, server=server)
        builder.add(7, outcome, f, [at], at=at + 0.01, server=server)
    return builder


def outage(f: str, outcome: str, server: str | None = "n1", **run: Any) -> HistoryBuilder:
    builder = send(custom(**run), f, "ok", [*range(2, 11), *range(20, 40)], server)
    return send(builder, f, outcome, range(11, 20), server)


@pytest.mark.parametrize(
    ("name", "outcome", "run", "valid"),
    [
        ("put", "fail", {}, False),
        ("writeKey", "info", {}, False),
        ("settle", "info", {}, True),
        ("get", "info", {}, True),
        ("cas", "fail", {}, True),
        ("cas", "info", {}, False),
        ("put_if_absent", "fail", {"writes": ["put_if_absent"]}, True),
        ("insert", "fail", {}, True),
        ("insert", "fail", {"writes": ["insert"]}, False),
        ("put", "fail", {"writes": []}, True),
        ("put", "fail", {"workload": ""}, True),
        ("put", "fail", {"leader_reads": True}, True),
    ],
)
def test_only_ops_that_had_to_succeed_fail_the_run(
    name: str, outcome: str, run: dict[str, Any], valid: bool, tmp_path: Path
) -> None:
    verdict = outage(f"own:{name}", outcome, **run).check(tmp_path)
    assert (verdict.valid, verdict.violated) == (valid, [] if valid else ["availability"])
    assert valid or verdict.longest.without_write_s == 9.01


def test_a_new_workload_of_ours_only_declares_its_classes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    builder = outage("increment", "fail", workload="")
    assert builder.check(tmp_path).counts["unknown_f"] == {"increment": 76}
    monkeypatch.setitem(clients.BUILT_IN, "increment", "write")
    verdict = builder.check(tmp_path)
    assert (verdict.violated, verdict.counts["unknown_f"]) == (["availability"], {})


@pytest.mark.parametrize("is_partitioned", [False, True])
def test_a_write_without_a_server_counts_only_if_all_servers_must_serve(is_partitioned: bool, tmp_path: Path) -> None:
    builder = outage("own:put", "fail", server=None)
    if is_partitioned:
        builder.fault("f1", "partition", partition("n1", "n2 n3"), begin=10, end=20)
    assert builder.check(tmp_path).valid is is_partitioned


@pytest.mark.parametrize(("failures", "valid"), [([], True), ([12], True), ([39], True), ([12, 18], "unknown")])
def test_a_slow_workload_is_uncertain_only_if_it_fails_repeatedly(
    failures: list[float], valid: Any, tmp_path: Path
) -> None:
    builder = send(send(custom(), "own:put", "ok", [2, 25]), "own:put", "info", failures)
    assert builder.check(tmp_path).valid == valid


@pytest.mark.parametrize(("name", "valid"), [("put", False), ("get", True)])
def test_failed_connections_are_tries_of_a_workload_that_writes(name: str, valid: bool, tmp_path: Path) -> None:
    builder = send(send(custom(), f"own:{name}", "ok", [2]), "connect", "fail", range(3, 40))
    assert builder.check(tmp_path).valid is valid


def test_the_reason_names_the_ops_that_are_no_known_writes(tmp_path: Path) -> None:
    results = outage("own:transfer", "fail").check(tmp_path).results
    result = next(result for result in results if result.name == "availability")
    assert result.status == "not checked"
    assert "transfer" in result.reasons[0]


@pytest.mark.parametrize(
    ("name", "outcome", "ends"), [("put", "fail", False), ("put", "ok", True), ("cas", "fail", True)]
)
def test_a_recovery_waits_for_a_custom_write(name: str, outcome: str, ends: bool) -> None:
    builder = send(send(custom(), f"own:{name}", "ok", [34]), f"own:{name}", outcome, [35.5])
    watch = ConvergenceWatch(detect_s=0.5)
    watch.feed(op for op in builder.ops if op.time < 38e9)
    assert bool(watch.outcome(38 * 10**9)) is ends
