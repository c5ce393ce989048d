"""A real campaign repeats the overlap of a fast run at the user's own settings."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from onethrone.harness.results.run_op import run_of
from onethrone.plugins.leases.checker.run_part import lease_terms
from tests.support.lab_runs import onethrone

pytestmark = [pytest.mark.lab, pytest.mark.system, pytest.mark.leases]

ZOMBIE = """
store = "etcd"
start = "exec python3 zombie.py"
settings = { lease_s = 3 }
shortest_timeouts = { lease_s = 2 }
lease = { duration_s = "{lease_s}" }
files = { "zombie.py" = { from = "zombie.py" } }
"""
CANDIDATE = """
# It renews its lease, and keeps working when it has lost it.
import json, os, threading, time, urllib.request

def call(path, **body):
    url = f"http://{os.environ['ONETHRONE_STORE']}/v3/{path}"
    try:
        return json.load(urllib.request.urlopen(url, json.dumps(body).encode(), timeout=1))
    except (OSError, ValueError):
        return {}

def acquire():
    lease = call("lease/grant", TTL=int(float(os.environ["ONETHRONE_LEASE_S"]))).get("ID")
    absent, put = {"key": "eA==", "target": "CREATE", "createRevision": 0}, {"key": "eA==", "lease": lease}
    return lease and call("kv/txn", compare=[absent], success=[{"requestPut": put}]).get("succeeded") and lease

def renew():
    while True:
        call("lease/keepalive", ID=lease)
        time.sleep(0.3)

while not (lease := acquire()):
    time.sleep(0.3)
threading.Thread(target=renew, daemon=True).start()
print("LEAD", flush=True)
while True:
    print("ACT", flush=True)
    time.sleep(0.2)
"""
PLAN = """
seed = 0
length = "200s"
fault_sets = { partitions = ["partition"] }
shrink = { share = 0 }
time = { limit_s = 40, speedup = 1.5 }
targets = [{ system = "zombie.toml" }]
"""


def test_an_overlap_of_a_fast_run_comes_back_at_the_users_own_lease(tmp_path: Path) -> None:
    for name, text in {"zombie.toml": ZOMBIE, "zombie.py": CANDIDATE, "nightly.toml": PLAN}.items():
        (tmp_path / name).write_text(text)
    options = ("--jobs", "1", "--results", tmp_path / "results")
    result = onethrone("campaign", tmp_path / "nightly.toml", *options, timeout_s=580)
    assert result.returncode == 1, result.stdout + result.stderr
    campaign = next((tmp_path / "results").glob("*/*Z"))
    own, variant = json.loads((campaign / "summary.json").read_bytes())["by_system"]
    assert (own["target"], own["failed"] > 0, variant["failed"] > 0) == ("zombie", True, True)
    suspected = variant["suspected"]
    assert (suspected["codes"], suspected["repeated"], suspected["came_back"]) == (["overlap"], 1, 1)
    fast, repeat = (run_of(next(campaign.glob(f"runs/{name}/*/*Z"))) for name in ("h00001", "h00002"))
    assert [(run.speedup, lease.duration_s) for run in (fast, repeat) if run and (lease := lease_terms(run))] == [
        (1.5, 2),
        (1, 3),
    ]
