"""A latency for the whole run (the rules of harness/plan/latency.py)."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import read
from onethrone.harness import UsageError
from onethrone.harness.plan import checks
from onethrone.harness.plan.options import DeadlinesPlan, NemesisPlan
from onethrone.harness.plan.schema import HostsPlan, Plan, ensemble_of, system_of
from onethrone.harness.runs.scheduling import run_schedule
from tests.support.lab_runs import assert_passed_unless_starved, latest_run, onethrone
from tests.support.paths import ROOT

LAB = Plan(hosts=HostsPlan(make="lab:3"))
LATENCY = NemesisPlan(latency_s=0.04, jitter_s=0.01)


def run_op(plan: Plan) -> dict[str, Any]:
    return run_schedule.run_op_value(plan, system_of(plan), ensemble_of(plan))


def test_the_systems_deadlines_grow_by_twenty_trips_and_a_stated_one_stays() -> None:
    plan = LAB.replace(deadlines=DeadlinesPlan(stepping_down_s=7))
    usual, slow = run_op(plan), run_op(plan.replace(nemesis=LATENCY))
    grown = {name: round(deadline_s - usual["bounds"][name], 6) for name, deadline_s in slow["bounds"].items()}
    assert grown == {"convergence_s": 1, "boot_s": 1, "stepping_down_s": 0, "detection_s": 0}
    assert slow["client_timeout_s"] == usual["client_timeout_s"] + 1
    assert slow["why"]["convergence"].endswith(", plus 1 s for the latency")


@pytest.mark.needs_plugins
def test_the_deadline_of_a_failover_grows_and_no_overlap_is_allowed_for() -> None:
    plan = Plan(system=str(ROOT / "examples/leases/kazoo.toml"), hosts=HostsPlan(make="lab:4"))
    usual, slow = run_op(plan)["lease"], run_op(plan.replace(nemesis=LATENCY))["lease"]
    assert slow == usual | {"takeover_s": usual["takeover_s"] + 1}


@pytest.mark.parametrize(
    ("nemesis", "says"),
    [
        (NemesisPlan(jitter_s=0.01), "must not be greater than latency_s"),
        (NemesisPlan(latency_s=0.01, never=("n1",)), "applies to every host"),
        (NemesisPlan(latency_s=5), "raise the system's timeouts"),
    ],
)
def test_a_latency_that_no_run_can_keep_is_refused(nemesis: NemesisPlan, says: str) -> None:
    with pytest.raises(UsageError, match=says):
        checks.check(LAB.replace(nemesis=nemesis), "plan.toml")


def test_a_host_that_cannot_delay_packets_is_named() -> None:
    capabilities = {"n1": {"netem": "no netem", "delay-line": ""}, "n2": {"netem": "no netem", "delay-line": "too old"}}
    with pytest.raises(UsageError, match=r"^cannot add latency on n2: no netem; too old"):
        run_schedule.check_latency(LAB.replace(nemesis=LATENCY), capabilities)


@pytest.mark.lab
@pytest.mark.slow
def test_a_run_keeps_its_latency_beside_faults_and_reports_what_the_hosts_measured(tmp_path: Path) -> None:
    schedule = tmp_path / "schedule.toml"
    schedule.write_text(
        '[[fault]]\ntype = "slow-store"\ntargets = "leader"\ndelay_ms = 30\nfor = "2s"\n'
        '[[fault]]\ntype = "kill"\ntargets = "leader"\nuntil = "converged"\n'
    )
    result = onethrone("run", "--hosts", "lab:3", "--latency", "20ms", "--schedule", schedule, "--results", tmp_path)
    assert_passed_unless_starved(result, tmp_path)
    *_, end = read(latest_run(tmp_path))
    assert [measured["delay_ms"]["min"] >= 20 for measured in end.value["latency"].values()] == [True] * 3
    report = (latest_run(tmp_path) / "report.html").read_text()
    assert "20 ms; measured on n1: packets were " in report
    assert "Measured: <bdi>packets were " in report
