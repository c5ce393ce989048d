"""Plans that know only the leader's label, and applications behind a Service."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.model.extensions import parse_run
from onethrone.checker.model.schema import RunOp
from onethrone.harness.plan import file
from onethrone.harness.plan.schema import Plan, ensemble_of, roles_of, system_of
from onethrone.harness.runs.scheduling.run_schedule import run_op_value
from onethrone.plugins.applications.checker.run_part import application_services
from onethrone.plugins.applications.plan import checks as application_checks
from onethrone.plugins.applications.plan.schema import CLIENT_HOST, ApplicationPlan, applications_of


@pytest.fixture
def plan() -> Plan:
    example = file.load(Path(__file__).parents[3] / "examples/kubernetes/patroni/by-label.toml")
    return example.with_key("hosts.names", ("pg-0", "pg-1", "pg-2"))


def run_of(plan: Plan) -> RunOp:
    return parse_run(run_op_value(plan, system_of(plan), ensemble_of(plan)))


@pytest.mark.parametrize(("stated_s", "deadline_s"), [(0, 90), (20, 20)])
def test_the_history_has_the_label_and_a_deadline(plan: Plan, stated_s: int, deadline_s: int) -> None:
    run = run_of(plan.with_key("deadlines.convergence_s", stated_s))
    assert run.replication
    assert (run.replication.marker_name, run.deadlines.convergence_s) == ("role=primary", deadline_s)
    assert ("deadline" in run.inferred) == (not stated_s)


def test_faults_reach_only_an_application_with_a_command(plan: Plan) -> None:
    plan = plan.replace(applications=(*(applications_of(plan)), ApplicationPlan(command="true")))
    assert list(run_of(plan).services) == ["app", CLIENT_HOST]
    assert application_services(run_of(plan)) == ["app"]
    assert roles_of(plan, system_of(plan)).services == ("app",)


@pytest.mark.parametrize(("host", "problems"), [("shop.prod.svc", 0), ("localhost", 1)])
def test_a_url_names_a_service(plan: Plan, host: str, problems: int) -> None:
    plan = plan.replace(applications=(ApplicationPlan(read=f"http://{host}:8080/"),))
    assert len(application_checks.problems(plan)) == problems
