"""A service's failure makes the outages and crashes of its users uncertain for a while, and affects nothing else."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.verdict import Verdict
from onethrone.harness.report.outputs.page import write_report
from tests.checker.gray_histories import outage
from tests.checker.history_builder import HistoryBuilder, good, partition

RAN = {"store": {"host": "n4"}}
EXITED = {"store": {"host": "n4", "exits": 2, "restarted": True, "last_line": "out of memory"}}


def checked(builder: HistoryBuilder, folder: Path, **end: Any) -> Verdict:
    builder.entries = [entry for entry in builder.entries if entry[2].f != "end"]
    if end["services"] is EXITED:
        builder.add("controller", "info", "service-exited", {"service": "store"}, at=2.5)
    builder.end(at=9.0, **end)
    return builder.check(folder)


def crashed() -> HistoryBuilder:
    builder = HistoryBuilder(3)
    builder.elect("n3", epoch=1, at=0.5)
    builder.add("n1", "info", "stopped", {"how": "exit", "code": 2, "restarts": True}, at=2)
    return builder


@pytest.mark.parametrize(("builder", "guarantee"), [(HistoryBuilder(3), "convergence"), (crashed(), "no-crash")])
def test_a_server_is_not_blamed_for_what_a_service_may_have_caused(
    builder: HistoryBuilder, guarantee: str, tmp_path: Path
) -> None:
    assert checked(builder, tmp_path, services=RAN).violated == [guarantee]
    verdict = checked(builder, tmp_path, services=EXITED)
    assert verdict.valid == "unknown"
    assert (guarantee, "service-exited") in [(reason.guarantee, reason.code) for reason in verdict.inconclusive]


def served(used_by: list[str]) -> HistoryBuilder:
    """n1 crashes at 20 s, and nobody leads from 3 s to 30 s.  The deadline is about 10 s."""
    ensemble: dict[str, Any] = {f"n{sid}": {"sid": sid} for sid in (1, 2, 3)}
    ensemble["n4"] = {"sid": 4, "role": "service", "name": "store", "used_by": used_by}
    ensemble["n5"] = {"sid": 5, "role": "service", "name": "proxy", "used_by": ["n1"]}
    builder = outage(ensemble=ensemble)
    builder.add("n1", "info", "child-exited", {"how": "signal", "code": 11}, at=20)
    return builder


BOTH = ["convergence", "no-crash"]


@pytest.mark.parametrize(
    ("used_by", "connects", "back_at", "violated"),
    [
        (["n1"], None, 15, []),
        (["n1"], None, 4, BOTH),
        ([], None, 15, BOTH),
        (["n2"], None, 15, ["no-crash"]),
        ([], "n1", 15, []),
        ([], "n5", 15, []),
    ],
)
def test_an_exit_concerns_only_its_users_and_only_until_one_deadline_after_the_restart(
    used_by: list[str], connects: str | None, back_at: int, violated: list[str], tmp_path: Path
) -> None:
    builder = served(used_by)
    for f, at in (("service-exited", 3), ("service-started", back_at)):
        builder.add("controller", "info", f, {"service": "store"}, at=at)
    if connects:
        builder.add("controller", "info", "connected", {"host": connects, "to": "n4"}, at=40)
    verdict = builder.check(tmp_path)
    assert sorted(verdict.violated) == violated
    assert {one.guarantee for one in verdict.inconclusive if one.code == "service-exited"} >= set(BOTH) - set(violated)


@pytest.mark.parametrize(
    ("effects", "violated"),
    [
        ([{"down": ["n4"]}], []),
        (partition("n1", "n4"), []),
        (partition("n2", "n4"), ["no-crash"]),
        (partition("n3", "n4"), BOTH),
    ],
)
def test_a_fault_on_a_service_concerns_the_users_that_it_isolates(
    effects: Any, violated: list[str], tmp_path: Path
) -> None:
    builder = served(["n1", "n2"])
    builder.fault("f1", "some", effects, 2, 28)
    verdict = builder.check(tmp_path)
    assert sorted(verdict.violated) == violated
    assert {one.guarantee for one in verdict.inconclusive if one.code == "service-faulted"} >= set(BOTH) - set(violated)
    assert write_report(tmp_path, verdict, tmp_path / "report.html", "").exists()


def test_two_leaders_stay_a_violation(tmp_path: Path) -> None:
    builder = good()
    builder.lead("n1", 2, at=4.5)
    assert "unique-leader" in checked(builder, tmp_path, services=EXITED).violated


def test_a_passing_run_says_what_exited(tmp_path: Path) -> None:
    verdict = checked(good(), tmp_path, services=EXITED, setup_exits={"n2": 3})
    assert verdict.valid is True
    assert "out of memory" in verdict.summary
    assert "n2 3 times" in verdict.summary
    assert "out of memory" in write_report(tmp_path, verdict, tmp_path / "report.html", "").read_text()


@pytest.mark.parametrize("is_truncated", [False, True])
@pytest.mark.parametrize(("exits_at", "violated"), [(5, []), (11, ["no-crash"]), (20, ["convergence", "no-crash"])])
def test_an_exit_explains_nothing_that_came_before_it(
    exits_at: int, violated: list[str], is_truncated: bool, tmp_path: Path
) -> None:
    """n1 crashes at 3.5 s, and the deadline runs out at about 13 s."""
    builder = outage()
    builder.add("n1", "info", "stopped", {"how": "exit", "code": 2}, at=3.5)
    builder.started("n1", at=3.6)
    builder.state("n1", at=3.7)
    builder.add("controller", "info", "service-exited", {"service": "store"}, at=exits_at)
    builder.entries = [entry for entry in builder.entries if not (is_truncated and entry[2].f == "end")]
    assert sorted(builder.check(tmp_path).violated) == violated


@pytest.mark.parametrize(
    ("must_recover", "led_at", "valid"), [(True, 71.5, True), (True, None, "unknown"), (False, None, True)]
)
def test_without_a_deadline_a_cluster_must_still_recover(
    must_recover: bool, led_at: float | None, valid: Any, tmp_path: Path
) -> None:
    builder = outage(until=led_at or 1000, unjudged=["durability", "convergence"], must_recover=must_recover)
    builder.entries = [entry for entry in builder.entries if entry[0] < 100]
    builder.fault("f1", "pause", [{"paused": ["n3"]}], 2, 4)
    verdict = builder.check(tmp_path)
    assert (verdict.valid, [reason.code for reason in verdict.inconclusive]) == (
        valid,
        ["no-recovery"] * (valid is not True),
    )


@pytest.mark.parametrize(
    ("names", "differs", "valid"),
    [
        (["pg1", "pg2"], {}, "unknown"),
        (["app"], {"succeeded": False}, "unknown"),
        (["job"], {}, True),
        (["app1", "app2"], {"longest_up_s": 12}, True),
        (["chart1", "chart2"], {"uses_servers": False}, True),
    ],
)
def test_a_restart_loop_is_a_warning(names: list[str], differs: dict[str, Any], valid: Any, tmp_path: Path) -> None:
    loop = {"restarts": 3, "longest_up_s": 2, "succeeded": True, "uses_servers": True} | differs
    verdict = checked(good(), tmp_path, services={name: {"loop": loop} for name in names})
    assert (verdict.valid, [one.code for one in verdict.inconclusive]) == (
        valid,
        ["never-stayed-up"] * (valid is not True),
    )
    assert verdict.headline.startswith(
        f"PASSED WITH WARNINGS: {names[0]}" if valid is True else f"INCONCLUSIVE: {names[0]}"
    )
    assert f"in a restart loop ({3 * len(names)} restarts)" in verdict.warning_impact[0].text
    assert verdict.summary.startswith(verdict.headline)
