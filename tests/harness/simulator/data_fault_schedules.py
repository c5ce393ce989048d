"""Schedules that corrupt more data than generated ones do, to try the checkers on runs that really lose writes."""

from __future__ import annotations

import random

from onethrone.nemesis.faults import FaultSpec
from onethrone.nemesis.schedule import Schedule


def data_fault_schedule(seed: int) -> Schedule:
    """Data faults on any servers, which overlap kills, pauses and partitions."""
    rng = random.Random(seed)
    faults = []
    for number in range(rng.randint(2, 8)):
        fault_type = rng.choice(
            ("wipe", "wipe", "restore", "truncate", "bitflip", "kill", "pause", "partition", "partition")
        )
        targets = rng.choice(
            ("leader", "follower", "follower", *(["majority-with-leader"] * (fault_type != "partition")))
        )
        at_s, for_s = round(rng.uniform(1, 12), 2), round(rng.choice((0.1, 1, 4)) * rng.uniform(0.5, 2), 2)
        faults.append(
            FaultSpec(f"f{number}", fault_type, at_s, for_s, targets, shape="isolate" * (fault_type == "partition"))
        )
    faults.sort(key=lambda fault: fault.at_s)
    return Schedule(
        seed=seed,
        servers=rng.choice((3, 3, 4, 5)),
        duration_s=40.0,
        warm_up_s=1.0,
        majority_at_s=21.0,
        full_recovery_at_s=30.0,
        faults=tuple(faults),
        until="converged",
    )
