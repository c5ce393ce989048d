"""Each lock service starts, serves candidates, and serves them again after all its servers were killed."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import tomli_w

from onethrone.checker.history import read
from onethrone.checker.verdict import check
from tests.support.lab_runs import latest_run, onethrone
from tests.support.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.leases]

EXAMPLES = ROOT / "examples/leases"
WORK = "for _ in 1 2 3 4 5; do echo ACT; sleep 0.2; done"
ON_ZOOKEEPER: dict[str, object] = {
    "start": "exec python3 candidate.py",
    "programs": {"kazoo": {"pypi": "kazoo", "version": "2.11.0"}},
    "files": {"candidate.py": {"from": str(EXAMPLES / "kazoo_corrected.py")}},
}
ON_KUBERNETES: dict[str, object] = {
    "start": "exec python3 candidate.py",
    "programs": {"kubernetes": {"pypi": "kubernetes", "version": "37.0.3"}},
    "files": {"candidate.py": {"from": str(EXAMPLES / "kubernetes_corrected.py")}},
}
CANDIDATES: dict[str, dict[str, object]] = {
    "zookeeper": ON_ZOOKEEPER,
    "kubernetes": ON_KUBERNETES,
    "etcd": {"start": f"exec etcdctl lock --ttl=5 test -- sh -c '{WORK}'"},
    "consul": {
        "start": f"exec consul lock test '{WORK}'",
        "programs": {"consul": {"conda": "consul", "version": "1.7.3"}},
    },
    "redis": {"start": f'until redis-cli -u "$REDIS_URL" set test 1 nx px 5000 | grep OK; do sleep 0.5; done; {WORK}'},
    "postgres": {"start": f"exec psql -v ON_ERROR_STOP=1 -c 'SELECT pg_advisory_lock(1)' -c '\\! {WORK}'"},
}
"""Those of the last four work for a second, and exit."""


@pytest.mark.parametrize(
    ("store", "count"), [*((store, 1) for store in CANDIDATES), ("zookeeper", 3), ("etcd", 3), ("kubernetes", 3)]
)
def test_a_store_serves_again_after_a_kill(store: str, count: int, tmp_path: Path) -> None:
    system, schedule = tmp_path / "candidate.toml", tmp_path / "schedule.json"
    system.write_text(tomli_w.dumps({"store": store, "stores": count, "lease": {"duration_s": 5}, **CANDIDATES[store]}))
    faults = [
        {"id": "f1", "type": "kill", "targets": "store", "at_s": 1, "for_s": 6},
        {"id": "f2", "type": "kill", "targets": "candidates", "at_s": 8, "for_s": 1, "after": "converged"},
    ]
    times = {"calm_s": 1, "majority_at_s": 10, "everyone_at_s": 11, "duration_s": 12, "until": "converged"}
    schedule.write_text(json.dumps({"schema": 3, "seed": 1, "servers": count + 2, "faults": faults, **times}))

    arguments = ["--system", system, "--schedule", schedule, "--hosts", f"lab:{count + 2}", "--results", tmp_path]
    process = onethrone("run", *map(str, arguments), timeout_s=240)

    assert process.returncode in (0, 2), process.stdout + process.stderr
    ops = list(read(latest_run(tmp_path)))
    restarted = max(op.time for op in ops if op.process == "nemesis" and op.value["fault"] == "f1")
    assert {op.time > restarted for op in ops if op.f == "act"} == {False, True}
    assert sum(op.f == "state" and bool(op.value["established"]) and op.time > restarted for op in ops)
    assert check(latest_run(tmp_path)).violations == []
