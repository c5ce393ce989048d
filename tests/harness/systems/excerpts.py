"""What the systems of the catalog make of excerpts of their real logs."""

from __future__ import annotations

from pathlib import Path

from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Ensemble, Node, System
from onethrone.harness.systems.reports import StateReport, UnreadableLine

LOGS = Path(__file__).parents[2] / "plugins" / "catalog" / "catalog_logs"
"""Excerpts of the log of n2 in real runs, with its polls.  In each it follows, wins, is isolated, and follows again."""
HOSTS = ("n1", "n2", "n3")


def create(name: str, count: int = 3) -> System:
    nodes = {f"n{sid}": Node(f"n{sid}", sid, f"10.42.0.{sid}") for sid in range(1, count + 1)}
    return registry.create(name, None, Ensemble(nodes))


def reports(name: str, *, polls: bool = True) -> list[StateReport]:
    parser = create(name).server("n2").parser()
    lines = [line for line in (LOGS / f"{name}.log").read_text().splitlines() if polls or '{"answer"' not in line]
    parsed = [report for line in lines for report in parser.parse(line)]
    assert not [report for report in parsed if isinstance(report, UnreadableLine)]
    return [report for report in parsed if isinstance(report, StateReport)]


def states_of(name: str, *, polls: bool = True) -> list[str]:
    """The states that the excerpt shows, apart from votes."""
    hosts = {create(name).server(host).identity: host for host in HOSTS}
    return [
        f"{report.role} {hosts[report.leader]} {report.epoch}" if report.leader else report.role
        for report in reports(name, polls=polls)
        if report.granted is None
    ]
