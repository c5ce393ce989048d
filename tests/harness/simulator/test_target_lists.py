"""References and host names in a simulated run."""

from __future__ import annotations

import pytest

from onethrone.harness import UsageError
from onethrone.harness.simulator.run import simulate
from onethrone.nemesis.faults import FaultSpec
from onethrone.nemesis.schedule import Schedule


def pauses(*targets: str) -> Schedule:
    faults = tuple(FaultSpec(f"f{number}", "pause", number / 10, 0.05, text) for number, text in enumerate(targets, 1))
    return Schedule(
        seed=1, servers=3, duration_s=1.0, warm_up_s=0.0, majority_at_s=0.6, full_recovery_at_s=0.8, faults=faults
    )


def test_references_and_names_hit_the_servers_that_they_mean() -> None:
    run = simulate(1, servers=3, schedule=pauses("random", "@f1", "all except @f2", "n2"))
    hit = {op.value["fault"]: set(op.value["targets"]) for op in run.ops if op.process == "nemesis"}
    assert hit == {"f1": hit["f2"], "f2": hit["f1"], "f3": {"n1", "n2", "n3"} - hit["f1"], "f4": {"n2"}}


def test_a_host_that_the_simulator_does_not_have_is_refused() -> None:
    with pytest.raises(UsageError, match="f1: unknown host 'db-1'; the hosts are: n1, n2, n3"):
        simulate(1, servers=3, schedule=pauses("host:db-1"))
