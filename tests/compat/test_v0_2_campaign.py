"""A campaign of version 0.2 can be reported, compared, served and resumed; its plan's old keys still work."""

from __future__ import annotations

import shutil
import tarfile
from pathlib import Path

import pytest

from onethrone.harness.campaign import plan, report
from onethrone.harness.campaign.compare import compare
from onethrone.harness.serve.server import serving
from tests.support.campaigns import onethrone, summary
from tests.support.serving import get

V0_2 = Path(__file__).parent / "v0_2"
RUNS = 156


@pytest.fixture
def campaign(tmp_path: Path) -> Path:
    with tarfile.open(V0_2 / "campaign.tar.xz") as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Debian 12 has none
        archive.extractall(tmp_path)
    (folder,) = tmp_path.glob("results/nightly/2*")
    return folder


def test_its_report_is_written_again_with_the_same_numbers_and_the_new_keys(campaign: Path) -> None:
    old = summary(campaign)
    report.write(campaign)
    new = summary(campaign)
    for key in ("valid", "canary", "faults", "epochs", "states_seen"):
        assert new[key] == old[key], key
    assert new["without_leader"]["simulator"].items() >= old["without_leader"]["simulator"].items()
    assert new["coverage_points"] == old["marks"] != {}
    assert [(row["target"], row["fault_set"], row["runs"]) for row in new["targets"]] == [
        (row["setting"], row["mix"], row["runs"]) for row in old["settings"]
    ]
    assert new["groups"][0]["shrink"]["narrative"] == old["groups"][0]["shrink"]["story"]


def test_it_is_compared_and_served(campaign: Path) -> None:
    comparison = compare(campaign, campaign)
    assert (comparison.valid, comparison.in_both, comparison.coverage[0].runs) == (True, 1, RUNS)
    with serving(campaign.parents[1]) as server:
        assert f">{RUNS}<" in get(server, "/campaigns").body


@pytest.mark.slow
def test_it_is_resumed(campaign: Path) -> None:
    assert plan.read(campaign / plan.PLAN).fail_on_reported_errors
    onethrone("campaign", campaign, "--resume", "--for", "1s", "--quiet", code=0)
    new = summary(campaign)
    assert new["sessions"] == 2
    assert new["runs"]["simulator"]["runs"] >= RUNS
    assert [group["id"] for group in new["groups"]][:1] == ["g1"]


def test_a_users_plan_with_the_old_keys_works_with_one_warning(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    own = Path(shutil.copy(V0_2 / "campaign.toml", tmp_path))
    assert plan.load(own) == plan.read(own)
    (warning,) = capsys.readouterr().err.splitlines()
    for change in ("fail_on_complaints is now fail_on_reported_errors", "mixes is now fault_sets", "is now targets"):
        assert change in warning
