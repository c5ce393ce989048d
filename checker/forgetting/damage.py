"""Moves what data faults explain out of the promises' results, and into `Verdict.fault_damage`."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Any

import msgspec

from onethrone.checker import catalog
from onethrone.checker.damage import NOT_REJOINED, REFUSED_DATA
from onethrone.checker.dispatch import Dispatcher
from onethrone.checker.forgetting.judge import GroupJudge, faults_of
from onethrone.checker.forgetting.record import Forgetting, ForgettingRecord
from onethrone.checker.history import Op
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.intervals import FOREVER
from onethrone.checker.promises.durability import UNTRIED, ClientRecord, IncompleteRead
from onethrone.checker.results import DATA_FAULT, VIOLATIONS_MAX, Reason, Result, Violation, withdrawn
from onethrone.checker.summary import describe_causes


class FaultDamage:
    """The damage that the data faults of a run did.  Create it before the promises finish.

    Args:
        dispatcher: It has dispatched the whole history.  Its missing writes and its lease get their causes.
        ops: The same history again.
        gaps: The hosts whose events may be incomplete.
    """

    def __init__(self, dispatcher: Dispatcher, ops: Iterable[Op], gaps: Collection[str]) -> None:
        run, clients = dispatcher.run, dispatcher.clients
        assert run is not None
        assert clients is not None
        self._dispatcher = dispatcher
        stale = {read.value for read in clients.read_log.stale}
        self._record = record = ForgettingRecord(
            run, ops, _cited_ops(dispatcher), lambda value: value in stale or clients.lost_values[value] != UNTRIED
        )
        self._judges = {
            name: GroupJudge(record, group, dispatcher.by_group[name].cluster, gaps)
            for name, group in record.groups.items()
            if name is not None or run.groups is None or dispatcher.written_group is None
        }
        self._written = self._judges[dispatcher.written_group]
        self._set_aside: list[Violation] = []
        self._explain_reads(clients)
        if dispatcher.lease_record is not None:
            dispatcher.lease_record.add_data_losses(
                (min(f.op.time for f in b.causes), b.settled if b.forked else b.since + run.detection_ns)
                for b in self._written.breaches
            )

    def _written_at(self, value: int) -> int:
        return self._record.written_at.get(value, -FOREVER)

    def _explain_reads(self, clients: ClientRecord) -> None:
        judge, lacking = self._written, dict[int, set[str]]()
        for read in clients.incomplete_reads:
            judge.note_loss(str(read.op.server), min(map(self._written_at, read.values())), read.op.time)
            for value in read.values():
                lacking.setdefault(value, set()).add(str(read.op.server))
        clients.incomplete_reads = [
            part for read in clients.incomplete_reads for part in self._split(clients, read, lacking)
        ]
        for stale in clients.read_log.stale:
            causes = judge.causes_of_miss(stale.ok.server, self._written_at(stale.value), stale.ok.time, True)
            stale.causes = faults_of(causes)
        cluster = self._dispatcher.by_group[self._dispatcher.written_group].cluster
        if "convergence" not in cluster.run.unjudged:  # otherwise it may have rejoined without a report
            clients.absent = cluster.effects.hosts_in(cluster.absent)

    def _split(
        self, clients: ClientRecord, read: IncompleteRead, lacking: dict[int, set[str]]
    ) -> Iterator[IncompleteRead]:
        """Divides a final read into the losses that count, and those that are damage."""
        counted: list[int] = []
        explained: list[int] = []
        all_causes: set[Forgetting] = set()
        for value in read.values():
            everywhere = self._written.is_everywhere(lacking[value], set(clients.final_reads))
            causes = self._written.causes_of_miss(read.op.server, self._written_at(value), read.op.time, everywhere)
            (explained if causes else counted).append(value)
            all_causes.update(causes)
        if counted:
            yield IncompleteRead(read.op, counted, clients.values, [])
        if explained:
            yield IncompleteRead(read.op, explained, clients.values, faults_of(all_causes))

    def set_aside(self, result: Result, group: str | None) -> None:
        """Removes, in place, the violations that data faults explain.  `group` is None for a promise of the run."""
        judge = self._written if group is None else self._judges[group]
        standing, doubts = [], []
        for violation in result.violations:
            own = faults_of(judge.causes_of_own_state(violation))
            causes = own or self._causes(judge, violation)
            if not causes:
                standing.append(violation)
                continue
            damage = msgspec.structs.replace(violation, faults=causes, excuse=DATA_FAULT, group=group)
            self._set_aside.append(damage)
            if not own:
                doubts.append(
                    withdrawn(violation, Reason(DATA_FAULT, f"it may be damage from {describe_causes([damage])}"))
                )
        if len(standing) == len(result.violations):
            return
        if result.more_violations:
            doubts.append(Reason("too-many", "there are too many violations to examine them all"))
        result.violations, result.more_violations = standing[:VIOLATIONS_MAX], len(standing[VIOLATIONS_MAX:])
        result.unknown = [*doubts[:VIOLATIONS_MAX], *result.unknown]
        if not standing:
            result.valid = "unknown" if result.unknown else True

    def _causes(self, judge: GroupJudge, violation: Violation) -> list[dict[str, Any]]:
        if violation.excuse == DATA_FAULT:
            return violation.faults
        if violation.code.startswith(PREFIX):
            return faults_of(f for each in self._judges.values() for f in each.causes_by(violation.time))
        return faults_of(judge.causes_of(violation))

    def finish(self) -> list[Violation]:
        """Returns all damage by time, at most `VIOLATIONS_MAX` of each code, after the last `set_aside`."""
        by_code: dict[str, list[Violation]] = {}
        for damage in [*self._set_aside, *self._refusals(), *self._absences()]:
            by_code.setdefault(damage.code, []).append(damage)
        return sorted((d for same in by_code.values() for d in same[:VIOLATIONS_MAX]), key=lambda d: d.time)

    def _last_change(self, host: str, time: int) -> Forgetting | None:
        changes = [f for f in self._record.forgettings if f.host == host and f.op.f != "repaired"]
        return next((f for f in reversed(changes) if f.op.time <= time), None)

    def _refusals(self) -> Iterator[Violation]:
        """One for each change on which its server exited, or which the host had to undo."""
        exits: dict[Forgetting | None, Op] = {}
        for cluster in self._dispatcher.clusters:
            for op in cluster.exits:
                exits.setdefault(self._last_change(str(op.process), op.latest), op)
        for forgetting in self._record.forgettings:
            host, repair = forgetting.host, forgetting.repair
            if (report := repair or exits.get(forgetting)) is not None:
                what = "did not rejoin with" if repair is not None and repair.value.why == "absent" else "exited on"
                after = ", so its good data was put back" if repair else ""
                message = f"{host} {what} its changed data{after} (op {report.index})"
                yield _damage(REFUSED_DATA, message, forgetting, report)

    def _absences(self) -> Iterator[Violation]:
        clusters = [c for c in self._dispatcher.clusters if "convergence" not in c.run.unjudged]
        for host in sorted({host for cluster in clusters for host in cluster.effects.hosts_in(cluster.absent)}):
            change = self._last_change(host, FOREVER)
            if change is not None and change.back < FOREVER:  # a run that was cut off may never have let it try
                message = f"{host} never rejoined after its data was changed (op {change.op.index})"
                yield _damage(NOT_REJOINED, message, change, change.op)


def _damage(code: str, message: str, cause: Forgetting, op: Op) -> Violation:
    hosts, faults = [cause.host], [cause.fault]
    return Violation("convergence", message, [op.index], hosts, faults, op.time, code=code, excuse=DATA_FAULT)


def _cited_ops(dispatcher: Dispatcher) -> set[int]:
    """The indexes of the reports that prove violations of safety."""
    return {
        index
        for checker in dispatcher.checkers
        if not catalog.is_liveness(checker.violations.promise)
        for violation in checker.violations.listed
        for index in violation.ops
    }
