"""Histories that prove an outage, although a part of them is uncertain. They must fail, and not be inconclusive."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.history import Op, encode
from onethrone.checker.verdict import Verdict, check
from tests.checker.history_builder import HistoryBuilder, partition

SECOND = 10**9


def leaderless() -> HistoryBuilder:
    """All three servers lose their leader at 2.3 s, and never elect another."""
    builder = HistoryBuilder(3)
    builder.elect("n3", epoch=1, at=0.5)
    for host in builder.hosts:
        builder.state(host, at=2.3)
    return builder


def codes(verdict: Verdict) -> set[str]:
    return {violation.code for violation in verdict.violations}


def healed() -> HistoryBuilder:
    """Every server is isolated from 2 s to 20 s, but the hosts undo that at 4 s."""
    builder = leaderless()
    builder.fault("f1", "partition", partition("n1", "n2", "n3"), begin=2, end=20, hosts=builder.hosts)
    for host in builder.hosts:
        builder.add(host, "info", "healed", {"faults": ["f1"]}, at=4, time_error=SECOND // 100)
    builder.end(at=21)
    return builder


def test_a_partition_that_every_host_has_healed_explains_no_later_outage(tmp_path: Path) -> None:
    assert codes(healed().check(tmp_path)) == {"no-leader"}


def test_a_link_that_only_one_end_has_healed_may_still_be_down(tmp_path: Path) -> None:
    builder = leaderless()
    builder.fault("f0", "kill", [{"down": ["n3"]}], begin=2.4, hosts=["n3"])
    builder.fault("f1", "partition", [{"drops": {"n1": ["n2"]}}], begin=2, end=20, hosts=["n1", "n2"])
    builder.add("n1", "info", "healed", {"faults": ["f1"]}, at=4)
    builder.end(at=21)
    verdict = builder.check(tmp_path)
    assert verdict.valid == "unknown"
    assert any("n1 undid partition f1 early" in reason.message for reason in verdict.inconclusive)


def test_a_fault_that_may_have_been_applied_again_after_it_was_healed_fails_no_run(tmp_path: Path) -> None:
    builder = healed()
    value = {"fault": "f1", "step": "change", "hosts": builder.hosts, "effects": partition("n1", "n2", "n3")}
    builder.add("nemesis", "invoke", "partition", value, at=3.9)
    builder.add("nemesis", "info", "partition", value, at=4.5)
    assert builder.check(tmp_path).valid == "unknown"


@pytest.mark.parametrize("imprecise", [1, 2])
def test_exact_reports_limit_the_clock_error_of_a_hosts_first_reports(imprecise: int, tmp_path: Path) -> None:
    builder = leaderless()
    builder.end(at=21)
    for op in [op for op in builder.ops if op.process == "n1"][:imprecise]:
        op.time_error = 60 * SECOND
    assert codes(builder.check(tmp_path)) == {"no-leader"}


@pytest.mark.parametrize("latest", ["report", "write"])
@pytest.mark.parametrize(("latest_s", "expected"), [(60, {"no-leader"}), (32, set())])
def test_a_truncated_history_ends_with_its_latest_op_and_not_with_its_last_line(
    latest: str, latest_s: float, expected: set[str], tmp_path: Path
) -> None:
    builder = leaderless()
    if latest == "report":
        builder.state("n2", at=latest_s)
    else:
        builder.create(1, at=latest_s, type="fail")
    ops = builder.ops
    late = Op(len(ops), 3 * SECOND, "n1", "info", "state", {"sid": 1, "role": "LOOKING", "phase": "election"})
    path = tmp_path / "history.jsonl"
    path.write_bytes(b"".join(encode(op) for op in [*ops, late]))
    assert codes(check(path)) == expected
