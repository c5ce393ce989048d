"""A saved run keeps its plug-ins when it is loaded, repeated, shrunk or packed, or else the command is refused."""

from __future__ import annotations

import json
from contextlib import ExitStack
from pathlib import Path
from unittest import mock

import pytest

import onethrone
from onethrone.checker.checks import Checks
from onethrone.checker.facts.table import Table
from onethrone.checker.interface import Guarantee, ViolationType
from onethrone.checker.model.levels import ALWAYS_WARNING, WarningPolicy
from onethrone.checker.model.results import Result
from onethrone.checker.verdict import check
from onethrone.checker.violations.findings import Findings
from onethrone.declarations.scenarios import ScenarioNames
from onethrone.extension import PluginError
from onethrone.harness import UsageError
from onethrone.harness.campaign.jobs.outcome import Signature
from onethrone.harness.campaign.journal import Job
from onethrone.harness.campaign.planning import job_plan
from onethrone.harness.campaign.planning import plan as campaign_plans
from onethrone.harness.campaign.state import CampaignState
from onethrone.harness.cli.campaign import _changed_target
from onethrone.harness.cli.shrink import _plan_on_hosts
from onethrone.harness.plan.supplies import NO_SUPPLIES
from onethrone.harness.reproduce.pack.packing import pack
from onethrone.harness.results import verdict_file
from onethrone.harness.runs.options import plan_of
from onethrone.plugin import Plugin
from tests.support.paths import ROOT
from tests.support.plugins import installed_plugins

PLAIN = ROOT / "tests/histories/good-run.jsonl"
JAM = ViolationType(code="jam", severity="medium", title="a jam", impact=lambda _: "It jammed", levels=ALWAYS_WARNING)


def check_flow(table: Table) -> Result:
    findings = Findings(table, "flow")
    findings.add(JAM, "12 messages waited", [1], ["n1"], 1)
    return findings.result({})


class FlowChecks(Checks):
    guarantees = (
        Guarantee(name="flow", statement="It flows.", category="safety", check=check_flow, violation_types=(JAM,)),
    )


FLOW = Plugin(name="flow", summary="", checks=(FlowChecks,))
OTHER = Plugin(name="other", summary="")


@pytest.fixture
def run(tmp_path: Path) -> Path:
    """A run of the built-in server with a warning from the plug-in `flow`, which is no longer installed."""
    first, _, rest = PLAIN.read_text().partition("\n")
    op, folder = json.loads(first), tmp_path / "run"
    op["value"]["plugins"] = ["flow"]
    folder.mkdir()
    (folder / "history.jsonl").write_text(f"{json.dumps(op)}\n{rest}")
    (folder / "plan.toml").write_text('plugins = ["flow"]\nhosts.make = "lab:3"\n')
    (folder / "schedule.json").write_bytes((ROOT / "examples/kill-all.json").read_bytes())
    with installed_plugins(FLOW):
        verdict_file.write(check(folder), folder / "results.json")
    return folder


def test_a_saved_verdict_is_not_loaded_without_its_plugin(run: Path) -> None:
    with pytest.raises(UsageError, match="'flow' is needed"):
        onethrone.load(run)


@pytest.mark.parametrize("has_history", [True, False])
def test_a_broken_plugin_does_not_hide_the_verdict_of_another(run: Path, has_history: bool) -> None:
    if not has_history:
        (run / "history.jsonl").unlink()
    with installed_plugins(FLOW, Plugin(name="other", summary="", checks=(mock.Mock(side_effect=TypeError),))):
        saved = verdict_file.read(run / "results.json")
    assert saved is not None
    assert saved.plugins == ("flow",)


@pytest.mark.parametrize("plan", ["", 'plugins = ["flow"]', '[flow]\nlogin = "hunter2"'])
def test_a_run_is_not_packed_without_the_plugin_that_knows_its_secrets(run: Path, plan: str) -> None:
    (run / "plan.toml").write_text(plan)
    if plan:  # a history names only the plug-ins that check or show it
        (run / "history.jsonl").write_bytes(PLAIN.read_bytes())
    with pytest.raises(PluginError, match="flow"):
        pack(run, run.with_name("out.zip"))


def test_the_option_adds_to_the_plugins_of_a_run(run: Path) -> None:
    with installed_plugins(FLOW, OTHER), ExitStack() as resources:
        plan, _ = plan_of({"plan": run / "plan.toml", "plugins": ["other"], "time_limit_s": 30}, resources)
    assert plan.plugins == ("flow", "other")


def test_the_option_adds_to_the_plugins_of_a_target() -> None:
    options = mock.Mock(run_options={"plugins": ["other"]}, target_limits={}, changes=(), for_targets=())
    assert _changed_target(options, {"plugins": ["flow"]}) == {"plugins": ["flow", "other"]}


@pytest.mark.parametrize("fail_on", [(), ("jam",)])
def test_a_plugins_guarantee_is_shrunk_on_hosts(run: Path, fail_on: tuple[str, ...]) -> None:
    with installed_plugins(FLOW):
        verdict_file.write(check(run, policy=WarningPolicy(fail_on=fail_on)), run / "results.json")
        for goal in ("", "flow", "warning:jam"):
            assert _plan_on_hosts(run, False, goal, NO_SUPPLIES)
        assert _plan_on_hosts(run, False, "durability", NO_SUPPLIES) is None


def test_a_campaign_shrinks_a_plugins_guarantee_on_hosts() -> None:
    state, group = mock.MagicMock(), mock.MagicMock()
    group.failure.signature = Signature("flow", "jam", "onethrone")
    with installed_plugins(FLOW):
        CampaignState.follow_up(state, group)
    state._plan_host_shrink.assert_called_once()


def test_a_campaigns_run_keeps_a_plugin_that_only_its_faults_name(monkeypatch: pytest.MonkeyPatch) -> None:
    plan = campaign_plans.from_document({"targets": [{"name": "a"}]})
    job = Job("j", "hosts", plan.hosts.ensembles[0], "a", 3, next(iter(plan.fault_sets)), scenarios=("flood",))
    monkeypatch.setattr(job_plan, "takes_long", lambda _: False)
    names = ScenarioNames(load=mock.Mock(), scenarios=("flood",))
    with installed_plugins(Plugin(name="flow", summary="", scenarios=(names,))):
        assert job_plan.plan_of(plan, job).plugins == ("flow",)
