"""A campaign's failure has a name that every command takes, and its smallest case is packed with its test."""

from __future__ import annotations

import json
import shutil
import zipfile
from pathlib import Path

import msgspec
import pytest

from onethrone.harness import UsageError
from onethrone.harness.campaign import journal
from onethrone.harness.campaign.analysis import failure_names
from onethrone.harness.campaign.analysis.failure_groups import FollowUp
from onethrone.harness.campaign.analysis.totals import read_totals
from onethrone.harness.campaign.jobs import follow_up
from onethrone.harness.campaign.jobs.outcome import Failure, JobOutcome, Signature
from onethrone.harness.campaign.planning.plan import PLAN, read
from onethrone.harness.campaign.state import CampaignState
from onethrone.harness.results import shrink_file
from onethrone.harness.results.shrink_file import ShrunkCase
from tests.journeys.command import onethrone
from tests.journeys.record import unpack

SMALL = Path("failures/g1/small")


@pytest.fixture
def campaign(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """It has one failure, which was shrunk on hosts."""
    monkeypatch.chdir(tmp_path)
    folder = unpack("campaign-without-plan")
    (folder.parent / "latest").symlink_to(folder.name)
    return folder.relative_to(tmp_path)


def run_of(name: str | Path) -> Path:
    return failure_names.run_of(Path(name), Path("results")).resolve()


def with_result(campaign: Path, result: FollowUp) -> None:
    """Replace the result of its shrink."""
    entries = [
        each | {"result": msgspec.to_builtins(result)} if "result" in each else each for each in journal.read(campaign)
    ]
    (campaign / journal.FILE).write_text("".join(f"{json.dumps(entry)}\n" for entry in entries))


@pytest.mark.slow
def test_every_name_of_a_failure_stands_for_the_same_run(campaign: Path) -> None:
    failing = shrink_file.failing_run(campaign / SMALL)
    assert failing is not None
    assert run_of("g1") == run_of(campaign / "failures/g1") == run_of(campaign) == failing.resolve()
    Path("results").rename("elsewhere")
    assert "results contains no campaign" in onethrone("check", "g1").expect(254).stderr
    onethrone("run", "--schedule", "g1", "--results", "elsewhere", "--dry-run").expect(0)


def test_it_stands_for_its_smallest_confirmed_case_or_else_for_its_first_run(campaign: Path) -> None:
    sizes = {"large": (5, 3), "small": (2, 3), "unconfirmed": (1, 1), "../outside": (0, 3)}
    for name in sizes:
        (campaign / name).mkdir()
    cases = [
        ShrunkCase("epochs", faults=["kill"] * faults, runs=runs, run=name) for name, (faults, runs) in sizes.items()
    ]
    with_result(campaign, FollowUp(True, cases=cases))
    assert run_of("g1").name == "small"
    with_result(campaign, FollowUp(False))
    shutil.rmtree(campaign / "failures")
    (group,) = read_totals(campaign).groups.values()
    assert f"refers to {campaign / group.failure.folder}" in onethrone("check", campaign / "failures/g1").stderr


def test_a_campaign_with_several_failures_lists_their_names(campaign: Path) -> None:
    state = CampaignState(campaign, plan := read(campaign / PLAN), lambda _: None)
    outcome = JobOutcome("failed", failure=Failure(Signature("no-crash", "crash", "other"), "n1 crashed", 1, 1.0))
    state.count(state.next_run(plan.hosts.ensembles[0]).job, outcome)
    state.close()
    with pytest.raises(UsageError, match=r"(?s)has 2 failures.*failures/g1 .*failures/g2 .*A server crashed"):
        run_of(campaign)
    with pytest.raises(UsageError, match=r"(?s)has no failure g3.*failures/g1 "):
        run_of("g3")
    with pytest.raises(UsageError, match="did not keep any run"):
        run_of("g2")


def test_a_simulated_shrink_has_one_case(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    campaign, job = unpack("campaign"), journal.Job("g1-shrink", "shrink", journal.SIMULATOR, group="g1")
    folder = campaign / "failures/g1/shrink"
    for file in folder.iterdir():  # release 0.5 recorded this output, but a campaign only reads its own child's
        file.write_bytes(file.read_bytes().replace(b'"promise"', b'"guarantee"'))
    result = follow_up.result_of(job, campaign, 0, "", folder)
    (case,) = msgspec.convert(result, FollowUp).cases
    assert (case.guarantee, case.servers, case.run) == ("evidence", 3, str(SMALL))
    assert all([case.impact, case.explanation, (campaign / case.test).is_file()])


@pytest.mark.needs_plugins
def test_a_case_is_packed_with_its_test_which_is_code_for_whoever_unpacks_it(campaign: Path) -> None:
    shutil.rmtree(campaign / SMALL / "test")
    (campaign / SMALL / "test").mkdir()
    (campaign / SMALL / "test/test_it.py").write_text("open('ran', 'w')\n")
    (campaign / SMALL / "test/secret").symlink_to("/etc/passwd")
    pack = onethrone("pack", "g1").expect(0).stdout.strip()
    assert pack == onethrone("pack", campaign / SMALL).expect(0).stdout.strip() == "usurper-epoch-reused.zip"
    with zipfile.ZipFile(pack) as archive:
        assert [name for name in archive.namelist() if name.startswith("test/")] == ["test/test_it.py"]
    assert "test/test_it.py is code from the sender" in onethrone("check", pack).expect(1).stderr
    assert not Path("ran").exists()
