"""A lab records who holds the lock: exactly through its proxy, and by samples through a system file's command."""

from pathlib import Path

import pytest

from onethrone.checker.history import read
from onethrone.checker.verdict import check
from onethrone.plugins.leases import systems
from tests.support.lab_runs import assert_passed_unless_starved, latest_run, onethrone

pytestmark = [pytest.mark.lab, pytest.mark.leases]

WORKER = Path(__file__).parent / "experiments" / "redis_worker.py"
REDIS = Path(systems.__file__).with_name("store_files") / "redis.toml"
LOOKUP = """lock_owners = 'owner=$(redis-cli -h {address} get lock); if [ -n "$owner" ]; then echo lock $owner; fi'"""


def run(folder, store):
    """Kills the holder twice, and returns the result with the values of the `locks` ops."""
    kill = '{ type = "kill", targets = "working", after = "converged", until = "converged" }'
    (folder / "schedule.toml").write_text(f"fault = [{kill}, {kill}]")
    program = ["--store", store, "--candidate", f"python3 {WORKER} correct", "--lease-time", "1.5s"]
    result = onethrone("run", *program, "--schedule", folder / "schedule.toml", "--results", folder)
    return result, [op.value for op in read(latest_run(folder)) if op.f == "locks"]


def test_the_proxy_of_a_lab_sees_each_grant_before_the_candidate_does(tmp_path):
    result, answers = run(tmp_path, "redis")

    assert_passed_unless_starved(result, tmp_path)
    grants = [answer for answer in answers if answer.get("changes", {}).get("lock")]
    assert len(grants) >= 3
    assert not all(grant.get("is_sampled") for grant in grants)


def test_a_system_file_can_supply_the_lookup(tmp_path):
    (tmp_path / "store.toml").write_text(REDIS.read_text().replace('protocol = "redis"', LOOKUP))

    result, answers = run(tmp_path, tmp_path / "store.toml")

    assert_passed_unless_starved(result, tmp_path)
    assert all(answer.get("is_sampled") for answer in answers)
    assert max(each.stats.get("lock_grants", 0) for each in check(latest_run(tmp_path)).results) >= 3
