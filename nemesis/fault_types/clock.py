"""The `clock` fault, which changes the time that a server's process sees."""

from __future__ import annotations

import random
from collections.abc import Mapping
from typing import Any

from onethrone.nemesis.fault_types.backends import VDSO
from onethrone.nemesis.fault_types.interface import (
    DefaultUse,
    FaultError,
    FaultSpec,
    FaultTemplate,
    OnServers,
    Param,
    Params,
    log_uniform,
)
from onethrone.nemesis.formatting import join_names

JUMP, SKEW, STROBE, FREEZE = "jump", "skew", "strobe", "freeze"
BACK = "back"
"""The variant of a jump that goes back. It only suits hosts whose default mode is `WALL`."""
LONG_JUMP, JUMP_MAX_MS = "long-jump", 60_000
"""The variant of the longest generated jump, and its size before it is scaled: 40 failure detection timeouts.

When a jump ends, the wall clock steps back. A timer that reads the wall clock then stalls for the length of the jump.
That shows only if the stall outlasts the failover deadline."""
MODE, WALL, MONOTONIC = "mode", "wall", "monotonic"

_PARAM_OF_CHANGE = {JUMP: "offset_ms", SKEW: "rate", STROBE: "period_ms", FREEZE: ""}


class ServerClockFault(OnServers):
    name = "clock"
    noun = "clock skew"
    doc = "The server's clocks jump ahead, drift, freeze, or strobe (repeatedly stop, then catch up)."
    backends = (VDSO,)
    params = {
        "change": Param("how the clock changes", choices=(JUMP, SKEW, STROBE, FREEZE)),
        "offset_ms": Param(
            "for jump, how far the clock jumps ahead; negative values jump back, but only in the mode wall",
            -86_400_000,
            86_400_000,
            optional=True,
        ),
        "rate": Param("for skew, clock seconds per real second", 0.5, 10, optional=True),
        "period_ms": Param("for strobe, how long the clock stops before it catches up", 10, 10_000, optional=True),
        MODE: Param(
            "wall changes only the wall clock, which is the default for lease candidates; monotonic also changes the "
            "monotonic clock, which is the default for servers",
            choices=(WALL, MONOTONIC),
            optional=True,
        ),
    }
    effect = "clock"
    deposing = (FaultTemplate(name, "leader", variant=FREEZE),)
    others = (
        FaultTemplate(name, "leader", variant=JUMP),
        FaultTemplate(name, "followers", variant=JUMP),
        FaultTemplate(name, "leader", variant=SKEW),
        FaultTemplate(name, "minority", variant=SKEW),
        FaultTemplate(name, "random", variant=STROBE),
        FaultTemplate(name, "follower", variant=FREEZE),
    )
    probe_variant = LONG_JUMP
    simplicity = 5
    request = {"do": "clock"}
    default_use = DefaultUse.ALWAYS
    simulation = "ClockFault"
    needs_own_server = "a server's clock can only be skewed if Onethrone starts the server"

    def check_params(self, fault: FaultSpec) -> None:
        """Raises FaultError unless the fault has exactly the parameter that its `change` needs."""
        change = fault.params["change"]
        needed = _PARAM_OF_CHANGE[change]
        extra = set(fault.params) - {"change", MODE, needed}
        if extra:
            raise FaultError("params", f"a clock {change} does not take the parameter {sorted(extra)[0]}")
        if needed and needed not in fault.params:
            raise FaultError("params", f"a clock {change} needs the parameter {needed}")
        if change == JUMP and abs(fault.params["offset_ms"]) < 1:
            raise FaultError("params.offset_ms", "a clock must jump by at least 1 ms")
        if change == JUMP and fault.params["offset_ms"] < 0 and fault.params.get(MODE) == MONOTONIC:
            raise FaultError("params.offset_ms", f'a monotonic clock cannot jump back; use {MODE} = "{WALL}"')

    def simulation_of(self, params: Params) -> str:
        return "" if params.get("offset_ms", 0) < 0 or params.get(MODE) == WALL else self.simulation

    def size(self, params: Params) -> dict[str, float] | None:
        if params["change"] == STROBE:
            return {"delay_s": params["period_ms"] / 1000}
        if params["change"] == JUMP:
            return {"delay_s": abs(params["offset_ms"]) / 1000}
        return {"drift": abs(params["rate"] - 1) if params["change"] == SKEW else 1.0}

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        # All variants use `rng`, whichever is returned. Changing that would change the schedule of every seed.
        by_variant: dict[str, Params] = {
            JUMP: {"change": JUMP, "offset_ms": log_uniform(rng, 500, JUMP_MAX_MS)},
            SKEW: {"change": SKEW, "rate": rng.choice((0.5, 0.7, 0.9, 1.2, 2.0, 4.0))},
            STROBE: {"change": STROBE, "period_ms": log_uniform(rng, 50, 800)},
            FREEZE: {"change": FREEZE},
            LONG_JUMP: {"change": JUMP, "offset_ms": JUMP_MAX_MS},
        }
        by_variant[BACK] = {"change": JUMP, "offset_ms": -by_variant[JUMP]["offset_ms"]}
        return by_variant.get(variant, {})

    def describe_evidence(self, evidence: Mapping[str, Any]) -> str:
        if "backend" not in evidence:
            return ""
        lead_s, rate = evidence["lead_ms"] / 1000, evidence["rate"]
        change = f"was off by {lead_s:+.3f} s and ran at {rate:.2f}x speed"
        if evidence.get(MODE) == WALL:
            return f"the wall clock {change}, and the monotonic clock was left alone ({evidence['backend']})"
        return f"the clock {change} ({evidence['backend']})"

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        many = len(hosts) > 1
        modes = {own.get(MODE) for own in (value.get("evidence") or {}).values() if isinstance(own, Mapping)}
        noun = "wall clock" if modes == {WALL} else "clock"
        clock = f"{join_names(hosts)}'s {noun}{'s' if many else ''}"
        if begins:
            change = f" ({value['change']})" if "change" in value else ""
            if "rate" in value:
                change = f" to {value['rate']}x speed"
            return f"{clock} {'are' if many else 'is'} skewed{change}"
        return f"{clock} {'run' if many else 'runs'} normally again"
