"""`onethrone preflight` for candidates that compete for a lease, without hosts: what it plans, and what it answers."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.verdict import check
from onethrone.harness import UsageError
from onethrone.harness.experiments.preflight import LEASE_STEPS, PreparedRun, answer, prepare, read_costs, table
from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.plan.options import NemesisPlan
from onethrone.harness.plan.schema import Plan, ensemble_of, system_of
from onethrone.harness.runs import run_schedule
from onethrone.nemesis.schedule import parse


def plan_of(folder: Path, store: str = "etcd", **nemesis: Any) -> Plan:
    file = folder / f"on-{store}.toml"
    file.write_text(f'store = "{store}"\nstart = "./candidate"\n[lease]\nduration_s = 4\n')
    return Plan(name="p", system=str(file), hosts=HostsPlan(simulated=4), nemesis=NemesisPlan(**nemesis))


def prepared(folder: Path, store: str = "etcd", **nemesis: Any) -> PreparedRun:
    return prepare(plan_of(folder, store, **nemesis), cold_start=False)


def test_seven_steps_count_in_leases_and_wait_for_each_other(tmp_path: Path) -> None:
    schedule = prepared(tmp_path).schedule
    assert parse(schedule.to_json()) == schedule
    assert [fault.id for fault in schedule.faults if fault.id != "handover"] == list(LEASE_STEPS)
    assert (len(LEASE_STEPS), schedule.faults[-1].for_s) == (7, 12.0)
    assert all(fault.after for fault in schedule.faults)


def test_steps_that_cannot_run_are_left_out_with_the_reason(tmp_path: Path) -> None:
    assert prepared(tmp_path, "none").left_out == {"store": "there is no store"}
    assert list(prepared(tmp_path, never=("n1",)).left_out) == ["store"]
    assert prepared(tmp_path, max_down=1).left_out == {}
    assert [fault.id for fault in prepared(tmp_path, kinds=("partition",)).schedule.faults] == ["cut"]
    with pytest.raises(UsageError, match="none of the faults is possible"):
        prepared(tmp_path, kinds=("loss",))


def test_a_schedule_for_another_role_is_refused(tmp_path: Path) -> None:
    schedule = prepared(tmp_path).schedule
    for plan, problem in (
        (plan_of(tmp_path, "none"), "store: store needs a store"),
        (Plan(hosts=HostsPlan(simulated=3)), "stop: acting needs candidates for a lease"),
    ):
        with pytest.raises(UsageError, match=problem):
            run_schedule.check_roles(plan, system_of(plan), schedule)


def write_history(path: Path, run: dict[str, Any]) -> None:
    """n2 is killed at 10 s, and n3 acts from 15 s.  It is cut off at 20 s and acts until 30 s; n4 begins at 24 s."""
    ops: list[tuple[float, str, str, str, Any]] = [(0, "controller", "info", "run", run)]
    ops += [(1, host, "info", "started", {}) for host in run["ensemble"]]
    ops += [(2, "n1", "info", "state", {"role": "LEADING", "established": True, "epoch": 1, "leader": 1})]
    for host, since, until in (("n2", 3, 10), ("n3", 15, 30), ("n4", 24, 40)):
        ops += [(half / 2, host, "info", "act", {}) for half in range(2 * since, 2 * until + 1)]
    cut = {"drops": {"n3": ["n1"], "n1": ["n3"]}}
    for name, host, effect, since, until in (("kill", "n2", {"down": ["n2"]}, 10, 17), ("cut", "n3", cut, 20, 32)):
        for step, at_s in (("start", since), ("stop", until)):
            value = {"fault": name, "step": step, "hosts": [host], "effects": [effect] if step == "start" else []}
            ops += [(at_s + 0.1, "nemesis", "invoke", name, value)]
            ops += [(at_s + 0.2, "nemesis", "ok", name, value | {"evidence": {host: {"rules": 1}}})]
    streams = {host: {"sent": 1, "received": 1} for host in run["ensemble"]}
    ops += [
        (40.1, "controller", "info", "phase", {"phase": "end"}),
        (41, "controller", "info", "end", {"streams": streams}),
    ]
    records = (
        {"index": index, "time": round(at_s * 1e9), "process": process, "type": kind, "f": f, "value": value}
        for index, (at_s, process, kind, f, value) in enumerate(sorted(ops, key=lambda op: op[0]))
    )
    path.write_text("".join(json.dumps(record) + "\n" for record in records))


def test_each_step_gets_its_own_outage_and_overlap(tmp_path: Path) -> None:
    run = prepared(tmp_path, kinds=("kill", "partition"), never=("n1",))
    ensemble = ensemble_of(run.plan)
    write_history(tmp_path / "history.jsonl", run_schedule.run_op_value(run.plan, system_of(run.plan), ensemble))
    verdict = check(tmp_path)
    result = answer(run, verdict, read_costs(tmp_path, verdict))
    assert result.summary == "No: mutual-exclusion did not hold"
    costs = {cost.fault: (cost.without_leader_ms, cost.overlap_ms, cost.why) for cost in result.faults}
    assert (costs["kill"], costs["cut"]) == ((4900, 0, ""), (0, 6000, "breaks mutual-exclusion"))
    assert "3 candidates" in table(result)
    assert "nobody acts  two act at once" in table(result)
