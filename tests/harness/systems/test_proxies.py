"""Which services count as proxies, and which as parts of the application."""

from __future__ import annotations

from pathlib import Path

import msgspec

from onethrone.checker.schema import RunOp
from onethrone.harness.plan.application import ApplicationPlan
from onethrone.harness.plan.schema import HostsPlan, Plan, ensemble_of, system_of
from onethrone.harness.runs.scheduling.run_schedule import run_op_value

SYSTEM = """
start = "exec server"
patterns.leads = "leads"
services.pgbouncer = { start = "exec pgbouncer" }
services.proxyexporter = { start = "exec exporter pgbouncer" }
services.orders = { start = "exec orders pgbouncer" }
services.api = { start = "exec api orders" }
services.nginx = { start = "exec nginx api" }
"""


def test_a_proxy_is_neither_a_part_of_the_application_nor_in_front_of_it(tmp_path: Path) -> None:
    (tmp_path / "db.toml").write_text(SYSTEM)
    application = ApplicationPlan(read="http://api:8080/")
    plan = Plan(system=str(tmp_path / "db.toml"), hosts=HostsPlan(make="lab:3"), applications=(application,))
    run = msgspec.convert(run_op_value(plan, system_of(plan), ensemble_of(plan)), RunOp)
    assert run.proxies == ["pgbouncer"]
    assert sorted(run.application_services) == ["api", "orders"]
