"""Measures how long a server ran before it first reported its state. A late boot alone never fails a run."""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.checker.deadlines.comparison import GapPiece, after_allowances
from onethrone.checker.deadlines.interface import Gap, GapRule
from onethrone.checker.facts.fact import ON_HOSTS
from onethrone.checker.facts.intervals import FOREVER, Intervals
from onethrone.checker.facts.table import Table, derived


class BootGap(Gap):
    """One boot of the server on the only one of `hosts`."""

    title = "Booting"


def boots(table: Table, host: str) -> Iterator[GapPiece]:
    """Yields each boot of a host's server, with the allowances applied."""
    for span in table.when("booting", of=host).recorded.within(table.started_at, FOREVER):
        gap = BootGap(frozenset([host]), *span, table.run.boot_deadline_ns, label=f"in which {host} did not start")
        yield from after_allowances(table, gap, table.stopping_at)


@derived
def gave_up(table: Table, host: str) -> Intervals:
    """Returns the times at which a server had not rejoined after a data fault or a divergence, which is allowed."""
    damaged = table.when("recovering", of=host).sure & table.when("changed", of=host).sure
    return damaged | table.when("diverged", of=host).sure


def _hindered(table: Table, gap: BootGap) -> Intervals:
    (host,) = gap.hosts
    return table.when(*ON_HOSTS, "unknown", "outsider", of=host).sure | gave_up(table, host)


RULES = (
    GapRule(
        name="boot-hindered",
        applies_to=BootGap,
        effect="subtracts",
        label="with a fault on its host",
        when="A fault affects the host, the server is not a member, or its data is damaged or has diverged.",
        allowance=_hindered,
    ),
)
