"""A Deployment with random pod names and a real Lease gets a result, and a wrong label or Lease gets an error."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.kubernetes_cluster import Cluster, suite_images
from tests.support.kubernetes_cluster.runs import ALLOW_CONTEXT, VARIANTS, onethrone, run_plan

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(1800)]

SCHEDULER = VARIANTS / "scheduler-lease"


@pytest.fixture(scope="module", autouse=True)
def scheduler_image(cluster: Cluster) -> None:
    cluster.load(suite_images.scheduler(cluster))


def test_a_lease_holder_passes_a_default_run_with_both_kinds_of_application(tmp_path: Path) -> None:
    run = run_plan(SCHEDULER / "plan.toml", tmp_path)
    assert run.outcome == "passed"
    assert run.failovers is not None
    assert run.failovers >= 3
    assert {op.via for op in run.ops() if (op.f, op.type) == ("app-read", "ok")} == {"scheduler", "app"}


@pytest.mark.parametrize(
    ("key", "error"),
    [
        ('leader_label = "role=primary"', "no member has the label role=primary"),
        ('leader_label = "app=scheduler"', "all have the label app=scheduler"),
        ('leader_lease = "other"', "there is no Lease other"),
    ],
)
def test_a_label_or_lease_must_single_out_a_member(
    key: str, error: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    plan = tmp_path / "plan.toml"
    plan.write_text(f'[kubernetes]\nmanifests = ["{SCHEDULER}/scheduler.yaml"]\nmembers = "app=scheduler"\n{key}')
    assert onethrone("run", f"--plan={plan}", ALLOW_CONTEXT, f"--results={tmp_path}", "--start-timeout=20") == 254
    assert error in capfd.readouterr().err
