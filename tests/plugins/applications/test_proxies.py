"""Which services count as proxies, and which as parts of the application."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest
from msgspec.structs import replace

from onethrone.checker.model.extensions import parse_run
from onethrone.harness.plan import option_steps
from onethrone.harness.plan.option_steps import PlanRequest
from onethrone.harness.plan.schema import HostsPlan, Plan, ensemble_of, system_of
from onethrone.harness.runs.scheduling.run_schedule import run_op_value
from onethrone.harness.util.terminal.progress import Progress
from onethrone.plugins.applications.checker.run_part import application_services, possible_workers_of, proxies_of
from onethrone.plugins.applications.plan import checks
from onethrone.plugins.applications.plan.schema import ApplicationPlan

COMPOSE = """
services:
  db1: {image: db}
  db2: {image: db}
  db3: {image: db, depends_on: [archive]}
  pool: {image: "edoburu/pgbouncer:1.23", depends_on: [db1]}
  pgbouncer-exporter: {image: exporter, depends_on: [pool]}
  orders: {image: orders, environment: {DATABASE: "pool:6432"}}
  api: {image: api, depends_on: [orders, order-router]}
  order-router: {image: api}
  mailer: {image: api, deploy: {replicas: 2}, depends_on: {schema: {condition: service_completed_successfully}}}
  schema: {image: api}
  payment-monitor: {image: api}
  archive: {image: minio}
  web: {image: nginx, depends_on: [api]}
"""


@pytest.mark.slow
def test_a_proxy_is_neither_a_part_of_the_application_nor_in_front_of_it(tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text(COMPOSE)
    application = ApplicationPlan(read="http://api:8080/", tools=("pgbouncer-exporter",))
    with ExitStack() as resources:
        plan = Plan(
            system=option_steps.prepared_system(
                str(tmp_path / "compose.yaml"), PlanRequest({}, resources, Progress(), dry_run=True)
            ),
            hosts=HostsPlan(make="lab:3"),
        ).replace(applications=(application,))
        run = parse_run(run_op_value(plan, system_of(plan), ensemble_of(plan)))
        misspelled = plan.replace(applications=(replace(application, tools=("exporter",)),))
        assert [[problem.key for problem in checks.problems(one)] for one in (plan, misspelled)] == [[], ["tools"]]
    assert proxies_of(run) == ["pool"]
    assert sorted(application_services(run)) == ["api", "order-router", "orders"]
    workers = ["mailer-1", "mailer-2", "order-router", "orders", "payment-monitor", "web"]
    assert sorted(possible_workers_of(run)) == workers
