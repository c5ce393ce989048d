"""A campaign that is resumed reports an unusable place at once, and goes on."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.harness import HarnessError, HostError
from onethrone.harness.campaign import host_check
from onethrone.harness.campaign.controller import Controller
from onethrone.harness.campaign.state import CampaignState
from onethrone.harness.campaign.totals import Totals
from tests.support.campaign_folders import PLAN_OF_ONE, night
from tests.support.outputs import command


@pytest.mark.parametrize("error", [HostError("n2", "it is gone"), HarnessError("n2: it is gone")])
def test_an_unusable_place_is_reported_before_the_night_goes_on(
    error: Exception, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    before: list[str] = []

    def cluster(*_: object) -> None:
        raise error

    def run(session: Controller) -> Totals:
        before.append(capsys.readouterr().err)
        session.books.close()
        return session.books.tally

    monkeypatch.setattr(host_check, "cluster", cluster)
    monkeypatch.setattr(Controller, "run", run)
    command(capsys, "campaign", "--resume", night(tmp_path / "night" / "one", None), "--quiet")
    (said,) = before
    assert "n2: it is gone" in said
    assert "the campaign goes on" in said


def test_the_hosts_of_a_campaign_that_still_runs_are_left_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    checked: list[object] = []
    monkeypatch.setattr(host_check, "check", lambda plan, _: checked.append(plan))
    folder = night(tmp_path / "night" / "one", None)
    other = CampaignState(folder, PLAN_OF_ONE, print)
    code, _, _ = command(capsys, "campaign", "--resume", folder)
    other.close()
    assert (code, checked) == (254, [])
