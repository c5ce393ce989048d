"""Failover measurements that are made up rather than run."""

from __future__ import annotations

import math

from onethrone.plugins.failover_times import metrics
from onethrone.plugins.failover_times.metrics import Failover, FailoverRow
from onethrone.plugins.failover_times.rounds import Round


def row(lengths: list[float], system: str = "onethrone", fault: str = "kill") -> FailoverRow:
    rounds = [Round("led", "r", 1.0, ms) if ms < math.inf else Round("no leader", "r", 1.0, 99e3) for ms in lengths]
    return metrics.row_of(rounds, system=system, title="T", settings={"tick_ms": 500}, servers=3, fault=fault)


def measured(*rows: FailoverRow) -> Failover:
    systems, faults = (list(dict.fromkeys(getattr(row, name) for row in rows)) for name in ("system", "fault"))
    return Failover(
        onethrone="1", started="", hosts="lab:3", cores=2, load=0, systems=systems, faults=faults,
        rounds_per_fault=len(rows[0].rounds), rows=list(rows),
    )  # fmt: skip
