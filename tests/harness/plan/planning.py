"""Plans as the command line would make them."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from onethrone.harness.plan.options import Options
from onethrone.harness.plan.schema import Plan, ensemble_of, system_of
from onethrone.harness.runs.options import plan_of
from onethrone.harness.runs.scheduling import run_schedule


def planned(**options: Any) -> Plan:
    given: Options = {"system": "etcd", **options}  # type: ignore[typeddict-item]
    with ExitStack() as resources:
        return plan_of(given, resources, dry_run=True)[0]


def run_op(plan: Plan) -> dict[str, Any]:
    return run_schedule.run_op_value(plan, system_of(plan), ensemble_of(plan))
