"""Locks across a failover of a lock service that is a primary with replicas, each rule from both sides.

n1 is the first primary, n2 and n3 are its replicas, and n4 to n6 are the candidates. The lease is 10 s.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.model.levels import Level
from onethrone.checker.verdict import Verdict
from tests.checker.history_builder import partition
from tests.checker.lease_builder import LeaseHistoryBuilder

PRIMARY: dict[str, Any] = {"replication": {}}


def findings(verdict: Verdict) -> set[tuple[str, Level]]:
    assert verdict.inconclusive == []
    return {(finding.code, finding.level) for result in verdict.results for finding in result.findings} - {
        ("worked-after-expiry", "statistic")
    }


def killed_primary(stops_at: float, run: dict[str, Any] = PRIMARY, **terms: Any) -> LeaseHistoryBuilder:
    """n1 is killed from 20 to 60 s, and n2 replaces it at 24 s. n4 works until `stops_at`, and n5 from 25 s."""
    builder = LeaseHistoryBuilder(3, run=run, volatile=run is PRIMARY, **terms)
    builder.works("n4", 1, stops_at)
    builder.kill("n1", 20, 60)
    builder.elect("n2", 2, 24, "n2 n3")
    builder.follow("n1", "n2", 2, 61)
    builder.works("n5", 25, 90)
    return builder.finish(90)


@pytest.mark.parametrize(
    ("stops_at", "expected"), [(21, set()), (29, {("overlap", "warning")}), (35, {("overlap", "failure")})]
)
def test_a_holder_has_one_lease_to_notice_that_the_primary_is_gone(
    stops_at: float, expected: set[tuple[str, str]], tmp_path: Path
) -> None:
    verdict = killed_primary(stops_at).check(tmp_path)
    assert findings(verdict) == expected
    [failover] = [result for result in verdict.results if result.name == "failover"]
    assert failover.stats["store_failovers"] == 1
    for finding in (finding for result in verdict.results for finding in result.findings):
        assert "the lock service failed over from n1 to n2 at 24" in finding.message


def test_a_lock_service_that_votes_and_a_strict_run_allow_nothing(tmp_path: Path) -> None:
    assert findings(killed_primary(29, run={}).check(tmp_path)) == {("overlap", "failure")}
    assert findings(killed_primary(29, strict=True).check(tmp_path)) == {("overlap", "failure")}


@pytest.mark.parametrize(
    ("with_old_primary", "stops_at", "level"), [("n4", 66, "warning"), ("n4", 85, "failure"), ("n6", 50, "failure")]
)
def test_a_holder_may_work_for_as_long_as_the_old_primary_answers_it(
    with_old_primary: str, stops_at: float, level: str, tmp_path: Path
) -> None:
    builder = LeaseHistoryBuilder(3, run=PRIMARY, volatile=True)
    others = " ".join(host for host in builder.hosts if host not in ("n1", with_old_primary))
    builder.works("n4", 1, stops_at)
    builder.effect("partition", partition(f"n1 {with_old_primary}", others), 20, 60)
    builder.elect("n2", 2, 24, "n2 n3")
    builder.follow("n1", "n2", 2, 65)
    builder.works("n5", 25, 90)
    assert findings(builder.finish(90).check(tmp_path)) == {("overlap", level)}


@pytest.mark.parametrize(("killed", "level"), [("n1", "warning"), ("n3", "failure")])
def test_only_a_restart_of_the_primary_loses_locks(killed: str, level: str, tmp_path: Path) -> None:
    builder = LeaseHistoryBuilder(3, run=PRIMARY, volatile=True)
    builder.works("n4", 1, 29)
    builder.kill(killed, 20, 23)
    if killed == "n1":
        builder.elect("n1", 2, 24, "n1 n2 n3")
    else:
        builder.follow("n3", "n1", 1, 24)
    builder.pause("n6", 40, 55)
    builder.works("n5", 25, 90)
    assert findings(builder.finish(90).check(tmp_path)) == {("overlap", level)}


@pytest.mark.parametrize(("reused_by", "level"), [("n5", "warning"), ("n6", "failure")])
def test_a_token_may_repeat_only_across_a_failover(reused_by: str, level: str, tmp_path: Path) -> None:
    builder = LeaseHistoryBuilder(3, run=PRIMARY, volatile=True)
    builder.works("n4", 1, 20, token=7)
    builder.kill("n1", 20, 90)
    builder.elect("n2", 2, 24, "n2 n3")
    builder.works("n5", 35, 50, token=7 if reused_by == "n5" else 8)
    builder.works("n6", 52, 95, token=8)
    assert findings(builder.finish(95).check(tmp_path)) == {("token-reused", level)}


@pytest.mark.parametrize(("takes_over_at", "expected"), [(75, set()), (150, {("failover-timeout", "failure")})])
def test_the_lock_services_own_failover_does_not_count_against_the_deadline(
    takes_over_at: float, expected: set[tuple[str, str]], tmp_path: Path
) -> None:
    builder = LeaseHistoryBuilder(3, run=PRIMARY)
    builder.works("n4", 1, 20)
    builder.kill("n1", 20, 170)
    builder.elect("n2", 2, 42, "n2 n3")
    builder.works("n5", takes_over_at, 180)
    assert findings(builder.finish(180).check(tmp_path)) == expected


def test_default_faults_must_fail_the_lock_service_over(tmp_path: Path) -> None:
    builder = LeaseHistoryBuilder(3, run=PRIMARY | {"default_faults": True})
    builder.works("n4", 1, 17)
    builder.isolate("n4", 10, 40)
    builder.works("n5", 20, 90)
    assert [reason.code for reason in builder.finish(90).check(tmp_path).inconclusive] == ["no-store-failover"]
