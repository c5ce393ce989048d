"""Works out when a host was without power, so that its server lost the data that it had not synced to disk."""

from __future__ import annotations

from typing import Final

from onethrone.checker.facts.fact import Fact
from onethrone.checker.facts.intervals import Intervals, union
from onethrone.checker.facts.table import Table, derived

POWER_CUT: Final = "power-cut"
"""The fault type that loses unsynced data. It lists the same effects as a kill, so only its name identifies it."""


@derived
def without_power(table: Table, host: str) -> Intervals:
    """Returns the times at which a power cut may have kept this host's server down."""
    down = Fact("down", host)
    faults = union(one.effects[down].may for one in table.faults if one.f == POWER_CUT and down in one.effects)
    exits = Intervals((op.time, op.time + 1) for op in table.by_host("stopped")[host] if op.value.how == "power")
    return (faults & table.when("stopped", of=host).recorded) | exits
