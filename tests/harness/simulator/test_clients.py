"""The simulated clients write often enough for a verdict, even at their lowest rate."""

from __future__ import annotations

import pytest

from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.run import simulate
from onethrone.nemesis.faults import FaultSpec
from onethrone.nemesis.schedule import Schedule

# At this rate, pings and new sessions get through, but a write is too large and stalls its connection.
THROTTLED_LEADER = FaultSpec("f1", "rate", 6.0, 20.0, "leader", "isolate", {"bytes_per_s": 1600})
SCHEDULE = Schedule(
    seed=0,
    servers=5,
    warm_up_s=1.0,
    majority_at_s=27.0,
    full_recovery_at_s=28.0,
    duration_s=40.0,
    faults=(THROTTLED_LEADER,),
)


@pytest.mark.slow
@pytest.mark.parametrize("workers", [1, 3, 5])
def test_slow_clients_make_a_leader_that_drops_writes_lose_its_quorum_in_time(workers: int) -> None:
    parameters = SimulationParameters(client_rate=1.0, workers=workers)
    for seed in range(6):
        run = simulate(seed, schedule=SCHEDULE, parameters=parameters)
        assert (run.valid, run.verdict.failovers) == (True, 1), (seed, run.verdict.summary)
