"""Splits the servers' reports into leaderships, for the guarantees that check each leadership separately.

A *stretch* is an unbroken series of one host's reports with role LEADING.  Any other state, a start or a stop ends it.
A *leadership* is a part of a stretch whose reports name at most one epoch.

    LEADING    LEADING 1    LEADING 1, established    LEADING 2, established    LOOKING
    |------------------- epoch 1 -----------------|   |------ epoch 2 -----|
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from onethrone.checker.facts.conditions import conditions
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.model.quorums import Quorum


class ReportedLeadership(NamedTuple):
    """The consecutive `reports` in which `host` is leader. `ended_by` is the host's next report, if there is one."""

    host: str
    reports: list[Op]
    ended_by: Op | None
    epoch: int | None = None

    @property
    def established(self) -> Op | None:
        """The first report that a quorum has acknowledged the leader's epoch, or None if there is no such report."""
        return next((op for op in self.reports if op.value.established), None)


@derived
def stretches(table: Table) -> list[ReportedLeadership]:
    """Returns each unbroken series of LEADING reports, host by host. A series may span epochs, so `epoch` is None."""
    found = []
    for host, reports in table.by_host("state", "started", "stopped").items():
        leading: list[Op] = []
        for op in [*reports, None]:
            if op is not None and op.f == "state" and op.value.role == "LEADING":
                leading.append(op)
            elif leading:
                found.append(ReportedLeadership(host, leading, op))
                leading = []
    return found


@derived
def leaderships(table: Table) -> list[ReportedLeadership]:
    """Returns each host's time as leader of one epoch, host by host, and in the order of that host's reports."""
    return [part for stretch in stretches(table) for part in _by_epoch(stretch)]


def _by_epoch(stretch: ReportedLeadership) -> Iterator[ReportedLeadership]:
    """Splits an unbroken series of LEADING reports wherever the reported epoch changes."""
    first, epoch = 0, None
    for position, op in enumerate(stretch.reports):
        if op.value.epoch not in (None, epoch):
            if epoch is not None:
                yield ReportedLeadership(stretch.host, stretch.reports[first:position], op, epoch)
                first = position
            epoch = op.value.epoch
    yield ReportedLeadership(stretch.host, stretch.reports[first:], stretch.ended_by, epoch)


def quorum_at(table: Table, time: int) -> Quorum[str]:
    """Returns what counts as a quorum at this time, in ns."""
    return conditions(table, "recorded").at(time).quorum


def hosts_of(table: Table, sids: Iterable[int]) -> set[str]:
    """Returns the hosts that have these server IDs. Unknown IDs are ignored."""
    named = set(sids)
    return {host for host, server in table.run.ensemble.items() if server.sid in named}
