"""`--dry-run` predicts the number of runs from the machine's cores and the cost of a lab."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from onethrone.harness.campaign.planning import lab_cost, run_count
from onethrone.harness.campaign.planning.plan import CampaignPlan, from_document
from onethrone.harness.campaign.planning.run_count import count_runs
from onethrone.harness.util.process import machine_load
from tests.support.model_machine import Model, System
from tests.support.outputs import command


def plan_of(**hosts: object) -> CampaignPlan:
    target = {"name": "a", "servers": [3], "limit_s": 60}
    return from_document({"hosts": {"ensembles": ["lab:3"], **hosts}, "targets": [target]})


@pytest.mark.slow
@pytest.mark.parametrize(("cores", "lab_cores"), [(2, 0.3), (2, 0.7), (2, 1.5), (8, 0.7)])
def test_the_prediction_agrees_with_the_pool(cores: int, lab_cores: float, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine_load, "usable_cores", lambda: cores)
    monkeypatch.setattr(lab_cost, "lab_cores", lambda _: (8 + 66 * lab_cores) / 72)  # the average includes the boot
    machine = Model(System(boot_cpu_s=8, cores=lab_cores, run_s=66), cores=cores)
    machine.labs_for(600)
    assert count_runs(plan_of(), 600)["a"] == pytest.approx(len(machine.lost), rel=0.3)


def test_a_fixed_number_of_labs_does_not_depend_on_the_machine() -> None:
    assert count_runs(plan_of(jobs=3), 720)["a"] == 30 - 1, "the self-test takes one run"


def test_the_rest_of_a_long_campaign_is_extrapolated(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_count, "RUNS_MAX", 30)
    assert count_runs(plan_of(jobs=3), 7200)["a"] == pytest.approx(300, rel=0.05)


@pytest.mark.needs_plugins
@pytest.mark.parametrize(
    ("faults", "options", "line"),
    [
        ("[]", "--for 5m", r"The sweep has time to probe about \d\d? of the \d\d single faults of etcd\."),
        ("[]", "--for 8h", r"The sweep has time to probe all \d\d single faults of etcd\."),
        ("['partition']", "--for 8h", "etcd has no sweep: a probe needs .*, such as kill."),
        ("[]", "--for 2m --time-limit 10m", "etcd has no sweep: the campaign is too short."),
    ],
)
def test_a_dry_run_says_how_far_the_sweep_gets_and_whether_runs_are_shortened(
    faults: str, options: str, line: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (plan := tmp_path / "plan.toml").write_text(f"fault_sets.own = {faults}\n[[targets]]\nsystem = 'etcd'")
    _, out, err = command(capsys, "campaign", str(plan), "--dry-run", "--jobs", "1", *options.split())
    assert len(re.findall(f"^{line}$", out, re.MULTILINE)) == 1, out + err
    assert ("Runs are shorter than their time limit of 10 min" in out) == ("--time-limit" in options)
