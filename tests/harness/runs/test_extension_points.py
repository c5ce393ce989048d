"""An outsider's activity and platform take part in a run, but only if the plan uses their plug-in."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from onethrone.checker.history import read
from onethrone.checker.model.op_types import OpType
from onethrone.checker.model.schema import RunOp
from onethrone.declarations.platforms import PlatformLoaders
from onethrone.harness import HostError, UsageError
from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.plan.platform import PlatformTraits, platform_traits
from onethrone.harness.plan.schema import Plan, ensemble_of, system_of
from onethrone.harness.runs.activity import Activity, ActivityContext, ActivityPreview
from onethrone.harness.runs.dry_run import dry_run
from onethrone.harness.runs.platform import Platform, open_cluster, platform_of
from onethrone.harness.runs.run import execute
from onethrone.harness.runs.scheduling.run_schedule import run_op_value
from onethrone.harness.util.terminal.progress import Progress
from onethrone.nemesis.faults import FaultSpec
from onethrone.nemesis.schedule import Schedule
from onethrone.plugin import Plugin
from tests.support.plugins import installed_plugins

PLAIN = Plan(name="plain", hosts=HostsPlan(make="lab:3"))


class Greeting(msgspec.Struct):
    text: str


class Greeter(Activity):
    def run_fields(self) -> dict[str, object]:
        return {"greets": True}

    def preview(self, run: RunOp) -> ActivityPreview:
        return ActivityPreview(["Greets each host."])

    def start(self, context: ActivityContext) -> None:
        for host in context.servers:
            context.record("greeting", Greeting(context.run(host, ["hostname"]).strip()))
        with pytest.raises(HostError):
            context.run("n1", ["false"])

    def finish(self, context: ActivityContext, *, is_complete: bool) -> None:
        context.record("farewell", Greeting(f"complete: {is_complete}"), host="n2")


class Cloud(Platform):
    def check_consent(self) -> None:
        raise UsageError("not your cloud")


def cloud_traits(plan: Plan) -> PlatformTraits:
    return PlatformTraits(title="the cloud", provides_hosts=True)


@pytest.fixture(autouse=True)
def outsiders() -> Iterator[None]:
    ops = (OpType("greeting", Greeting), OpType("farewell", Greeting, "host"))
    with installed_plugins(
        Plugin(name="greeter", summary="", activities=(lambda: Greeter,), history=(lambda: ops,)),
        Plugin(name="cloud", summary="", platforms=(PlatformLoaders(lambda: cloud_traits, lambda: Cloud),)),
    ):
        yield


@pytest.mark.parametrize("is_used", [True, False])
def test_an_activity_adds_to_the_run_op_and_the_dry_run(is_used: bool) -> None:
    plan = PLAIN.replace(plugins=("greeter",)) if is_used else PLAIN
    value = run_op_value(plan, system_of(plan), ensemble_of(plan))
    assert (value.get("greets"), value.get("plugins")) == ((True, ["greeter"]) if is_used else (None, None))
    assert ("Greets each host." in dry_run(plan).text) == is_used


def test_an_unused_platform_changes_nothing() -> None:
    assert (platform_traits(PLAIN), type(platform_of(PLAIN))) == (PlatformTraits(), Platform)


def test_servers_that_somebody_else_runs_get_no_supporting_faults_by_default() -> None:
    assert PlatformTraits().supporting_fault_types
    assert not PlatformTraits(manages_servers=False).supporting_fault_types
    assert PlatformTraits(manages_servers=False, default_fault_types=("kill",)).supporting_fault_types


def test_a_platform_is_asked_for_consent_before_it_opens_hosts() -> None:
    plan = PLAIN.replace(plugins=("cloud",))
    assert platform_traits(plan).title == "the cloud"
    with pytest.raises(UsageError, match="not your cloud"), open_cluster(plan, Progress(quiet=True)):
        pass


@pytest.mark.lab
def test_an_activity_runs_commands_and_records_its_ops(tmp_path: Path) -> None:
    faults = (FaultSpec("f1", "pause", 0.1, 0.1, "follower"),)
    schedule = Schedule(
        seed=1, servers=3, duration_s=1, warm_up_s=0, majority_at_s=0.5, full_recovery_at_s=0.5, faults=faults
    )
    schedule.save(tmp_path / "schedule.json")
    plan = PLAIN.replace(plugins=("greeter",)).with_key("nemesis.schedule", str(tmp_path / "schedule.json"))
    outcome = execute(plan, tmp_path, Progress(quiet=True), report=False)
    assert not outcome.failure
    assert outcome.verdict.plugins == ("greeter",)
    ops = [(op.process, op.value) for op in read(outcome.folder.history) if op.f in ("greeting", "farewell")]
    assert ops == [*(("controller", {"text": host}) for host in ("n1", "n2", "n3")), ("n2", {"text": "complete: True"})]
