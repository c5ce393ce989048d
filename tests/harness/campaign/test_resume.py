"""A campaign that is resumed reports an unusable worker at once, and goes on."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.harness import HarnessError, HostError
from onethrone.harness.campaign.analysis.totals import Totals
from onethrone.harness.campaign.controller import Controller
from onethrone.harness.campaign.planning import host_check
from onethrone.harness.campaign.state import CampaignState
from tests.support.campaign_folders import PLAN_OF_ONE, fake_campaign
from tests.support.outputs import command


@pytest.mark.parametrize("error", [HostError("n2", "it is gone"), HarnessError("n2: it is gone")])
def test_an_unusable_worker_is_reported_before_the_campaign_continues(
    error: Exception, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    before: list[str] = []

    def cluster(*_: object) -> None:
        raise error

    def run(session: Controller) -> Totals:
        before.append(capsys.readouterr().err)
        session.state.close()
        return session.state.totals

    monkeypatch.setattr(host_check, "open_cluster", cluster)
    monkeypatch.setattr(Controller, "run", run)
    command(capsys, "campaign", "--resume", fake_campaign(tmp_path / "nightly" / "one", None), "--quiet")
    (said,) = before
    assert "n2: it is gone" in said
    assert "keep retrying" in said


def test_the_hosts_of_a_campaign_that_still_runs_are_left_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    checked: list[object] = []
    monkeypatch.setattr(host_check, "check", lambda plan, _: checked.append(plan))
    folder = fake_campaign(tmp_path / "nightly" / "one", None)
    other = CampaignState(folder, PLAN_OF_ONE, print)
    code, _, _ = command(capsys, "campaign", "--resume", folder)
    other.close()
    assert (code, checked) == (254, [])
