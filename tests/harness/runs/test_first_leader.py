"""A run begins with one leader, unless the system guarantees `convergence`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from onethrone.checker.history import read
from tests.support.lab_runs import assert_passed_unless_starved, onethrone

pytestmark = [pytest.mark.lab, pytest.mark.slow]

SYSTEM = r"""
detect_s = 2
start = '''
case {host} in
n1) sleep 0.5; echo "I am 5f3a81c2-7d10-4c55-9d0e-2b1f6a7c8d90"; echo '{"role": "leader", "term": "1"}';;
n2) echo "following 5f3a";;
n3) echo "no leader";;
esac
exec sleep 600'''
[patterns]
alias = 'I am (?P<alias>\S+)'
leads = { when = "role == 'leader'", epoch = "term" }
follows = 'following (?P<leader>\w+)'
no_leader = 'no leader'
[guarantees]
unique-leader = "always"
"""
"""The run waits three times `detect_s` for n3 to follow.  That is also the time that a slow n2 has."""
SCHEDULE = {
    "schema": 2,
    "seed": 1,
    "servers": 3,
    "duration_s": 3,
    "calm_s": 0.5,
    "majority_at_s": 2,
    "everyone_at_s": 2.5,
    "faults": [{"type": "pause", "at_s": 1, "for_s": 0.3, "targets": "leader", "id": "f1"}],
}


@pytest.mark.needs_plugins
def test_a_run_begins_although_one_server_names_no_leader_and_another_names_it_too_early(tmp_path: Path) -> None:
    system, schedule, results = tmp_path / "toy.toml", tmp_path / "schedule.json", tmp_path / "results"
    system.write_text(SYSTEM)
    schedule.write_text(json.dumps(SCHEDULE))
    result = onethrone("run", "--system", system, "--hosts", "lab:3", "--schedule", schedule, "--results", results)
    assert_passed_unless_starved(result, results)
    ops = list(read(results / "latest"))
    assert any(op.f == "pause" and op.type == "ok" for op in ops)
    states = {op.process: (op.value["role"], op.value["leader"]) for op in ops if op.f == "state"}
    assert states == {"n1": ("LEADING", 1), "n2": ("FOLLOWING", 1), "n3": ("LOOKING", None)}
