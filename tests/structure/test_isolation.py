"""A plug-in that is installed, but not used, changes nothing. Not even if it is broken."""

from __future__ import annotations

import shlex
import shutil
from dataclasses import replace
from pathlib import Path
from typing import NoReturn

import pytest

from onethrone.checker import catalog
from onethrone.checker.checks import Checks
from onethrone.extension import Named
from onethrone.harness.campaign.jobs.coverage import Coverage
from onethrone.nemesis.fault_types.interface import FaultTemplate
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.plugin import Campaigning, Plugin
from onethrone.plugins.applications.nemesis.lose_replies import LoseReplies
from tests.journeys.command import onethrone
from tests.support.paths import TESTS
from tests.support.plugins import installed_plugins


def fail() -> NoReturn:
    raise RuntimeError("this plug-in is broken")


EPOCHS = catalog.guarantees(plugins=())["epochs"]
MESS = replace(EPOCHS.violation_types[0], code="mess")


class TidyChecks(Checks):
    guarantees = (replace(EPOCHS, name="tidy", violation_types=(MESS,)),)


class Hiccup(LoseReplies):
    name = "hiccup"
    others = (FaultTemplate(name, "leader"),)


# Their names sort before those of the built-in plug-ins, so every search comes across them.
BROKEN = Plugin(
    name="a_broken",
    summary="",
    checks=(fail,),
    advisors=(fail,),
    fault_types=(Named("explode", fail),),
    campaigns=(Campaigning(election=fail, downtimes=fail),),
)
WORKING = Plugin(name="a_working", summary="", checks=(TidyChecks,), fault_types=(Named("hiccup", Hiccup),))
CLASHING = Plugin(name="a_clashing", summary="", checks=(TidyChecks,))


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "run --dry-run --seed 1 --hosts lab:3 --system redis-sentinel",
        "run --dry-run --seed 1 --hosts lab:3 --guarantee mine.py:tidy",
        f"campaign --dry-run -v --seed 1 --jobs 1 --hosts lab:3 --speedup 1 --system {TESTS}/journeys/usurper.toml",
    ],
    ids=["services", "custom guarantee", "campaign"],
)
def test_plans_are_the_same(line: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "mine.py").write_text("def tidy(history):\n    return []\n")
    expected = onethrone(*shlex.split(line)).expect(0).stdout
    with installed_plugins(BROKEN, WORKING, CLASHING):
        assert onethrone(*shlex.split(line)).expect(0).stdout == expected


@pytest.mark.slow
@pytest.mark.parametrize(("name", "file"), [("campaign", "campaign.jsonl"), ("lease", "history.jsonl")])
def test_reports_are_the_same(name: str, file: str, tmp_path: Path) -> None:
    shutil.unpack_archive(TESTS / f"journeys/recorded/{name}.tar.xz", tmp_path)
    folder = next(tmp_path.rglob(file)).parent
    onethrone("report", folder).expect(0)
    expected = (folder / "report.html").read_bytes()
    with installed_plugins(BROKEN, WORKING, CLASHING):
        onethrone("report", folder).expect(0)
    assert (folder / "report.html").read_bytes() == expected


def test_only_those_who_use_a_broken_plug_in_get_its_error() -> None:
    with installed_plugins(BROKEN, WORKING, CLASHING):
        assert "tidy" in catalog.guarantees()
        assert "hiccup" in list(FAULT_TYPES)
        assert Coverage(has_outside_contenders=True).election == catalog.election_of(["mutual-exclusion"])
        with pytest.raises(RuntimeError, match="broken"):
            catalog.guarantees(["a_broken"])
