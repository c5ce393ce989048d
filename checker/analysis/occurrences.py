"""What happened during one execution of a scenario, for the checks of `checker.conclusions.scenarios`."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import NamedTuple

from onethrone.checker.facts import members
from onethrone.checker.facts.faults import RecordedFault
from onethrone.checker.facts.intervals import Intervals, union
from onethrone.checker.facts.leaderships import leaderships, quorum_at
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op


class ServerAbsence(NamedTuple):
    """A period, in ns, in which a fault kept a server "down", "paused", or "isolated" from every quorum."""

    how: str
    host: str
    fault: RecordedFault
    since: int
    until: int


class Occurrence:
    """One execution of a scenario.

    Attributes:
        faults: Its verified faults.
        since: When its first fault began, in ns.
        until: When the next occurrence or phase began, in ns.
        absences: The periods in which its faults kept a server down, paused or isolated.
        wins: The first report of each leader that was elected during it.
    """

    def __init__(self, table: Table, faults: list[RecordedFault], until: int) -> None:
        self.table, self.faults = table, faults
        self.since, self.until = faults[0].since, until
        self.absences = [absence for fault in faults for absence in _absences(table, fault)]
        self.wins = self.during(_wins(table))

    def during(self, ops: list[Op]) -> list[Op]:
        """Returns the ops that happened during this occurrence."""
        return [op for op in ops if self.since <= op.time < self.until]

    def role(self, host: str, time: int) -> str:
        """Returns the role that a server had last reported at `time`, in ns, or "" if it was down or booting."""
        report = self.table.report_at(host, time)
        return str(report.value.role) if report and report.f == "state" else ""

    @property
    def deposed(self) -> list[ServerAbsence]:
        """The absences of servers that were the leader when the fault hit them."""
        # A fault that an election triggered can have a timestamp just before that election, so check both times.
        return [
            absence
            for absence in self.absences
            if "LEADING" in (self.role(absence.host, absence.fault.since), self.role(absence.host, absence.since))
        ]

    @property
    def changes(self) -> list[Op]:
        """The `invoke` op of each membership change during this occurrence."""
        return self.during(list(members.changes(self.table).invokes.values()))


@derived
def _wins(table: Table) -> list[Op]:
    """Returns the first report of each leadership, sorted by time."""
    return sorted((leadership.reports[0] for leadership in leaderships(table)), key=lambda op: op.time)


def _absences(table: Table, fault: RecordedFault) -> Iterator[ServerAbsence]:
    """Yields the periods in which a fault kept a server down, paused, or isolated from a quorum or the coordinators."""
    dropped_links: dict[str, dict[str, Intervals]] = defaultdict(dict)
    for fact, extent in fault.effects.items():
        if fact.kind in ("down", "paused") and fact.host in table.run.ensemble:
            yield from (ServerAbsence(fact.kind, fact.host, fault, *span) for span in extent.recorded)
        elif fact.kind == "drops":
            dropped_links[fact.host][fact.peer] = dropped_links[fact.peer][fact.host] = extent.recorded
    quorum, coordinators = quorum_at(table, fault.since), table.run.coordinators
    for host in table.run.ensemble:
        unreachable = dropped_links[host].keys()
        if not unreachable:
            continue
        if coordinators:
            reaches_enough = 2 * len(unreachable & coordinators) < len(coordinators)
        else:
            reaches_enough = quorum.is_quorum(table.run.ensemble.keys() - unreachable)
        if not reaches_enough:
            yield from (ServerAbsence("isolated", host, fault, *span) for span in union(dropped_links[host].values()))


class EvidenceCheck(NamedTuple):
    """A check for one piece of evidence, and the explanation to show if the evidence is missing."""

    is_shown: Callable[[Occurrence], bool]
    if_missing: str
