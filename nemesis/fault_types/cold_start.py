"""The `cold-start` fault: all servers are down at the same time, and restart from the data on their disks."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from onethrone.nemesis.fault_types.interface import (
    DefaultUse,
    FaultError,
    FaultSpec,
    FaultTemplate,
    OnServers,
    Param,
    Params,
)
from onethrone.nemesis.formatting import join_names

TOGETHER, IN_TURN, ONE_LATE, STALE_VOTER = "together", "in-turn", "one-late", "stale-voter"

DOWN, UP = 0.15, 0.4
"""In a staggered restart: when all servers are down, and when the first restart, as fractions of the duration."""
UP_SOON, KILLED, RETURNS = 0.25, 0.75, 0.8
"""With a stale voter: when the first servers restart, when their leader is killed, and when the late server starts."""


class ColdStart(OnServers):
    """Shuts down all targets. Its parts overlap, and a server restarts when the last part that targets it ends."""

    name = "cold-start"
    noun = "cold start"
    doc = (
        "All targets are shut down, and then restart: at once (`together`), one by one (`in-turn`), or with one"
        " out-of-date server starting after the others (`one-late`). `stale-voter` is like `one-late`, but also kills"
        " the new leader just before the late server starts."
    )
    params = {
        "start": Param("how the servers restart", choices=(TOGETHER, IN_TURN, ONE_LATE, STALE_VOTER)),
        "how": Param("how the servers are shut down; default: kill", choices=("kill", "stop"), optional=True),
    }
    effect = "down"
    usual_targets = "all"
    deposing = (
        FaultTemplate(name, "all", low=0.8, variant=TOGETHER),
        FaultTemplate(name, "all", low=0.8, variant=IN_TURN),
        FaultTemplate(name, "all", low=0.8, variant=ONE_LATE),
    )
    request = {"do": "kill"}
    start_verbs = ("is killed", "are killed")
    default_use = DefaultUse.ALWAYS
    simulation = "ColdStart"

    def check_params(self, fault: FaultSpec) -> None:
        if fault.for_s is None:
            raise FaultError("for_s", f"{self.name} needs a duration")

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        if begins and value.get("how") == "stop":
            return f"{join_names(hosts)} {'are' if len(hosts) > 1 else 'is'} stopped"
        return super().describe(begins, hosts, value)

    def parts(self, fault: FaultSpec, servers: int) -> Sequence[FaultSpec]:
        """Splits the fault into overlapping kills or stops that restart the servers in the order that `start` says."""
        start, for_s = fault.params["start"], fault.for_s or 0.0
        if start == TOGETHER:
            return (fault,)

        def part(number: int, targets: str, since: float, until: float) -> FaultSpec:
            return msgspec.structs.replace(
                fault,
                id=f"{fault.id}_{number}" if number else fault.id,
                at_s=round(fault.at_s + since * for_s, 3),
                for_s=round((until - since) * for_s, 3),
                targets=targets,
            )

        if start == STALE_VOTER:
            late, killed = part(2, "follower", 0, RETURNS), part(3, "leader", KILLED, 1)
            return [late, killed, part(0, fault.targets, DOWN, UP_SOON)]
        late = part(2, "follower", 0, 1)
        followers = [part(3, "followers", DOWN, (1 + UP) / 2)] if start == IN_TURN else []
        return [late, *followers, part(0, fault.targets, DOWN, UP)]  # the followers are chosen while there is a leader

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        return {"start": variant, "how": rng.choice(("kill", "stop"))}
