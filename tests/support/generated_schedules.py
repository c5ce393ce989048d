"""Generated schedules for tests that need no system."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

from onethrone.nemesis import generator
from onethrone.nemesis.faults import default_fault_types
from onethrone.nemesis.schedule import Schedule, parse
from onethrone.nemesis.script import Context


def generate(
    seed: int,
    servers: int,
    duration_s: float = 60.0,
    *,
    fault_types: Collection[str] = (),
    chosen: Sequence[str] = (),
    **context: Any,
) -> Schedule:
    """A schedule of these fault types, or of the default ones.  `context` has further fields of `Context`."""
    cluster = Context(servers, fault_types or default_fault_types(), **context)
    return generator.generate(seed, cluster, duration_s, chosen=chosen, chosen_fault_types=fault_types)


def check_chosen_scenario(name: str, context: Context) -> None:
    """Asserts that a scenario can be chosen, and that its schedule stays valid when it is scaled or cut down."""
    generated = generator.generate(1, context, 40.0, chosen=[name])
    used = [fault.scenario.partition(".")[0] for fault in generated.faults if fault.scenario]
    assert used[0] == name
    assert set(used) <= {name, "random-faults"}
    for schedule in (generated, generated.stretched(0.2), generated.only(generated.faults[1::2])):
        parse(schedule.to_json())
