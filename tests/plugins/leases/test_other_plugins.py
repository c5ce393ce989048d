"""Other plug-ins take part in the schedule of a lease test, and a plain run cannot pass for one."""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from onethrone.checker.model.schema import RunOp
from onethrone.declarations.scenarios import ScenarioNames
from onethrone.harness import UsageError
from onethrone.harness.plan.schedule_rules import ScheduleExtension, UsualFaults
from onethrone.harness.plan.schema import Plan, ensemble_of, host_names, system_of
from onethrone.harness.runs.activity import rules_of
from onethrone.harness.runs.options import plan_of
from onethrone.harness.runs.scheduling.run_schedule import run_op_value
from onethrone.nemesis.faults import backends_of
from onethrone.nemesis.script import Context
from onethrone.plugin import Plugin
from onethrone.systems import System
from tests.support.plugins import installed_plugins


class Gentle(ScheduleExtension):
    def fault_types(self, plan: Plan, system: System, usual: UsualFaults) -> UsualFaults:
        return usual._replace(random=("kill", "pause"), unsupported=usual.unsupported | {"kill"})

    def context(self, plan: Plan, system: System, run: RunOp, context: Context) -> Context:
        return context._replace(max_down=1)


@pytest.mark.parametrize(("faults", "left"), [(None, "pause"), (["kill", "stop"], "stop")])
def test_a_plugin_changes_the_fault_types_and_the_context(faults: list[str] | None, left: str) -> None:
    gentle = Plugin(name="gentle", summary="", scenarios=(ScenarioNames(Gentle),))
    options = {"store": "none", "candidate": "sleep 1", "plugins": ["gentle", "leases"], "faults": faults}
    with installed_plugins(gentle), ExitStack() as resources:
        plan, _ = plan_of(options, resources, dry_run=True)
        system, backends = system_of(plan), dict.fromkeys(host_names(plan), backends_of(()))
        context = rules_of(system).schedules(plan).context(backends, run_op_value(plan, system, ensemble_of(plan)))
    assert (set(context.fault_types), context.max_down) == ({left}, 1)


def test_the_name_alone_does_not_switch_leases_on() -> None:
    with ExitStack() as resources, pytest.raises(UsageError, match=r"leases .* use --candidate"):
        plan_of({"plugins": ["leases"]}, resources, dry_run=True)
