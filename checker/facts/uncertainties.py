"""What a history lacks, and which proofs that puts in doubt (docs/checking.md, "Doubts").

A run with missing events is never valid.  It is still invalid if a violation's own proof does not need them: two
leaders of one epoch stay two, whatever else was lost.  But nobody is convicted of not reporting something.
"""

from __future__ import annotations

import textwrap
from collections.abc import Iterator
from typing import get_args

from onethrone.checker.facts.fact import Proof, Uncertainty
from onethrone.checker.facts.intervals import FOREVER
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.plural import plural
from onethrone.checker.results import Reason

ALL_PROOFS: tuple[Proof, ...] = get_args(Proof)
DISK_LIED = Reason("data-fault", "an injected disk fault lost synced data")
WHY_CHARS = 200
"""Maximum number of characters that a verdict spends on why a line could not be used."""


@derived
def defects(table: Table) -> list[Uncertainty]:
    """Returns what is wrong with the history itself.  Each of these also makes the run unknown."""
    found = [
        Uncertainty(Reason("events-missing", why, (host,)), ("absence", "wait"), hosts=frozenset([host]))
        for host, why in _missing_events(table).items()
    ]
    if lines := table.record.lines_missing:
        message = f"{plural(lines, 'line')} {'is' if lines == 1 else 'are'} missing from the history"
        found.append(Uncertainty(Reason("events-missing", message), ("lines", "absence", "exit", "wait")))
    if late := list(_out_of_order(table)):
        reason = Reason(
            "events-missing",
            f"some ops are out of order according to their host's clock: {[op.index for op in late[:10]]}",
        )
        found.append(Uncertainty(reason, ("order", "absence", "wait"), hosts=frozenset(str(op.process) for op in late)))
    for host, why in table.end.impaired.items() if table.end else ():
        if host in table.run.ensemble:
            found.append(Uncertainty(Reason("hindered", why, (host,)), ("wait",), hosts=frozenset([host])))
    for host, error in table.end.own_errors.items() if table.end else ():
        # What the server reported is still true.  But its silence, its lateness or its exit may be our doing.
        found.append(Uncertainty(Reason("own-error", error, (host,)), ("absence", "exit", "wait")))
    for host, why in table.end.disturbed.items() if table.end else ():
        since = next((_affects_from(table, fault.ops[0]) for fault in table.faults if fault.f == "clock"), -FOREVER)
        if any(not op.value.asked and op.time < since for op in table.by_host("stopped")[host]):
            since = -FOREVER  # that may be the instrument's doing, which was then no clock
        found.append(Uncertainty(Reason("disturbed", why, (host,)), ALL_PROOFS, since))
    return found


def uncertainties(table: Table) -> Iterator[Uncertainty]:
    """Yields the doubts of a group.  A wait depends on every voter and candidate, whoever has to meet its bound."""
    contenders = [*table.hosts("voter"), *table.hosts("undecided"), *table.run.candidates]
    for uncertainty in defects(table.root):
        yield uncertainty
        if uncertainty.hosts is not None and uncertainty.concerns(["wait"], contenders):
            yield uncertainty._replace(proofs=("wait",), hosts=None)
    for fault in table.faults:  # no fault does this any more, but saved histories have it
        for step in fault.steps:
            if step.outcome != "fail" and any(op and op.value.forgets and op.value.step == "start" for op in step):
                yield Uncertainty(DISK_LIED, ALL_PROOFS, _affects_from(table, step.first))
    for host in table.run.voters:
        reports = table.by_host("state", "started", "stopped")[host]
        until = min([table.when("down", of=host).sure.first_from(-FOREVER), *(op.latest for op in reports[:1])])
        yield Uncertainty(
            Reason("uncertain", f"{host} had not reported its state yet", (host,)), ("wait",), until=until
        )


def _affects_from(table: Table, invoke: Op) -> int:
    """The least `time`, in ns, of a report that may have happened after this op."""
    later = (op.time for op in table.root.record.events if op.index > invoke.index and op.latest >= invoke.time)
    return min([invoke.time, *later])


def _missing_events(table: Table) -> dict[str, str]:
    unreadable: dict[str, list[Op]] = {}
    for op in table.record.remarks:
        if op.f == "unreadable":
            unreadable.setdefault(str(op.process), []).append(op)
    missing = {host: _describe_unreadable(host, ops) for host, ops in unreadable.items()}
    if table.end is None or not table.run.faults_known:
        return missing
    for host, server in table.run.ensemble.items():
        stream = table.end.streams.get(host)
        if stream is None or stream.sent is None or stream.received is None:
            if server.role != "spare" or table.report_at(host, FOREVER):
                missing[host] = f"the number of events that {host} sent is unknown"
        elif stream.sent not in (stream.received, stream.received + len(unreadable.get(host, ()))):
            missing[host] = f"{host} sent {plural(stream.sent, 'event')} but {stream.received} arrived"
    return missing


def _describe_unreadable(host: str, ops: list[Op]) -> str:
    why = ops[0].value.get("why") if isinstance(ops[0].value, dict) else None
    detail = f" ({textwrap.shorten(why, WHY_CHARS, placeholder='...')})" if why and isinstance(why, str) else ""
    return f"{plural(len(ops), 'line')} from {host} could not be parsed{detail}"


def _out_of_order(table: Table) -> Iterator[Op]:
    """Yields the ops whose `time` sorts them behind a later op by their own host's clock."""
    for group in [table, *(one for one in table.groups.values() if one is not table)]:
        reached: dict[object, int] = {}
        for op in group.events:
            if op.host_time is not None:
                if op.host_time < reached.get(op.process, -FOREVER):
                    yield op
                else:
                    reached[op.process] = op.host_time
