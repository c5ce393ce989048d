"""`--dry-run` predicts the number of runs from the machine's cores and the cost of a lab."""

from __future__ import annotations

import pytest

from onethrone.harness.campaign.planning import lab_cost, run_count
from onethrone.harness.campaign.planning.plan import CampaignPlan, from_document
from onethrone.harness.campaign.planning.run_count import count_runs
from onethrone.harness.util.process import machine_load
from tests.support.model_machine import Model, System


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
