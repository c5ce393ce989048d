"""Promise `linearizable-reads`: a read sees every value that was acknowledged, or read, before it began.

`checker.read_log` finds the stale reads.  This module decides what they mean (docs/judging.md, "linearizable-reads"):

*   The promise is opt-in.  For a system that does not claim it, stale reads are counted, and none is a violation.
*   A read that missed a value which a final read lacks too shows a lost write.  Where `durability` is judged, that is
    its violation.  Such reads only keep this promise from being valid.
*   The stale reads of one server are one violation, whose proof is the stalest of them.  Those that it answered as a
    deposed leader are a second one.  Those after a disk lost synced data are kept apart too, and are then withdrawn.
    So are those that a data fault explains.
*   It is not tested if no read for which a value was due met a fault (`checker.exposure`).
"""

from __future__ import annotations

from collections import Counter
from typing import Any

from onethrone.checker.plural import plural
from onethrone.checker.promises import durability
from onethrone.checker.promises.durability import UNTRIED, ClientRecord
from onethrone.checker.promises.interface import FromRecord, Promise, Violations, ViolationType
from onethrone.checker.read_log import ReadLog, StaleRead
from onethrone.checker.results import DATA_FAULT, Reason, Result, Violation, format_age, seconds
from onethrone.checker.run_facts import RunFacts
from onethrone.checker.schema import RunOp
from onethrone.checker.wording import Phrases, PromiseSummary

UNTESTED = "no read asked for a value that was already acknowledged or read, and got an answer"
UNEXPOSED = "no read was answered during a fault, or just after one"


def judge(clients: ClientRecord, facts: RunFacts) -> Result:
    """Judges the promise, after the last op."""
    run = clients.cluster.run
    log, lost = clients.read_log, clients.lost_values
    stale = log.stale
    if durability.PROMISE.name not in run.unjudged:
        stale = [read for read in stale if lost[read.value] == UNTRIED]
    of_lost_values = len(log.stale) - len(stale)
    stats = _stats(log, stale, of_lost_values)
    if PROMISE.name in run.unjudged:
        return Result(PROMISE.name, "unknown", stats=stats if log.checked else {}, judged=False)
    exposed = stats["met_a_fault"] = log.checked_at.count_near(facts.fault_spans, after_ns=run.detection_ns)
    merged: dict[tuple[str | None, bool, bool, bool], list[StaleRead]] = {}
    for read in stale:
        excused = facts.after_lost_sync(read.ok.time, read.ok.index)
        merged.setdefault((read.ok.server, read.successor is not None, excused, bool(read.causes)), []).append(read)
    violations = Violations(PROMISE.name)
    for reads in merged.values():
        _accuse(violations, run, reads, clients.dirty_values)
    reasons = []
    if of_lost_values and not stale:
        message = f"{plural(of_lost_values, 'read')} missed values that were lost, which durability reports"
        reasons.append(Reason("values-lost", message))
    return violations.result(stats, reasons, "" if exposed or reasons else UNEXPOSED if log.checked else UNTESTED)


def _stats(log: ReadLog, stale: list[StaleRead], of_lost_values: int) -> dict[str, Any]:
    stats: dict[str, Any] = {"checked": log.checked, "stale": len(stale) + log.more_stale}
    if stale:
        stats["longest_stale_s"] = seconds(max(read.age_ns for read in stale))
        stats["from_deposed_leaders"] = sum(read.successor is not None for read in stale)
        stats["stale_by_server"] = dict(Counter(read.ok.server for read in stale if read.ok.server))
    if of_lost_values:
        stats["of_lost_values"] = of_lost_values
    return stats | {"refused_by_cut_off_leaders": log.refused}


def _accuse(violations: Violations, run: RunOp, reads: list[StaleRead], dirty_values: set[int]) -> None:
    worst = max(reads, key=lambda read: read.age_ns)
    server, commit, leader = worst.ok.server, worst.commit, run.words.leader
    deposed = f" while it still acted as {leader}, although {worst.successor} had taken over"
    if commit is None:
        since = f"committed at least {format_age(worst.age_ns / 1e9)} earlier"
    else:
        verb = "acknowledged" if commit.f == "create" else "returned to a client"
        since = f"{verb} {format_age(worst.age_ns / 1e9)} earlier, in op {commit.index}"
    message = (
        f"{server or 'a server'} answered {plural(len(reads), 'stale read')}{deposed if worst.successor else ''}: "
        f"{'the stalest' if len(reads) > 1 else 'it'} (op {worst.ok.index}) missed {worst.value}, which was {since}"
    )
    if run.read_mode:
        message += f" (read mode: {run.read_mode})"
    violations.add(
        STALE_READ,
        message,
        [worst.invoke.index, worst.ok.index, *([] if commit is None else [commit.index])],
        [server] if server else [],
        worst.causes or worst.faults,
        worst.ok.time,
        leader=worst.successor,
        reads=len(reads),
        value=worst.value,
        dirty=1 if worst.value in dirty_values else None,
        age_s=round(worst.age_ns / 1e9, 6),
        first_s=seconds(min(read.invoke.time for read in reads)),
        last_s=seconds(max(read.ok.time for read in reads)),
    )
    if worst.causes and violations.count == len(violations.listed):
        violations.listed[-1].excuse = DATA_FAULT


# ---- the declaration -------------------------------------------------------------------------------------------------


def _missing_writes(reads: int, age_s: float) -> str:
    """Says how stale these reads were.  The server may have been further behind than the write that they missed.

    >>> _missing_writes(1, 0.19), _missing_writes(2, 4.12), _missing_writes(2, 0.0003)
    ('missing a write 190 ms old', 'missing writes up to 4.1 s old', 'missing writes under 1 ms old')
    """
    writes = "a write" if reads == 1 else "writes up to" if age_s >= 0.001 else "writes"
    return f"missing {writes} {format_age(age_s)} old"


def _stale_reads(of: Phrases) -> str:
    deposed = len(of.hosts) == 1 and all(violation.leader for violation in of.violations)
    reads = sum(int(violation.numbers.get("reads", 0)) for violation in of.violations)
    age_s = max(violation.numbers.get("age_s", 0) for violation in of.violations)
    who = f"Deposed {of.words.leader} {of.servers}" if deposed else of.servers
    return f"{who} answered {plural(reads, 'stale read')}, {_missing_writes(reads, age_s)}"


def _staleness(violation: Violation) -> tuple[float, ...]:
    """A deposed leader's stale reads are worse than any others."""
    return int(violation.leader is not None), violation.numbers.get("age_s", 0)


def _remark(summary: PromiseSummary) -> str:
    """A sentence on stale reads that are no violation, or on how hard a promise that held was tested; or nothing."""
    result, stats, words = summary.result, summary.result.stats, summary.words
    if result.status == "valid":
        refused = stats["refused_by_cut_off_leaders"]
        held = f"None of {plural(stats['checked'], 'read')} was stale ({stats['met_a_fault']:,} met a fault)"
        if refused:
            return f"{held}, and a cut-off {words.leader} rightly refused {refused} more."
        return f"{held}, but no cut-off {words.leader} had to refuse one."
    if result.judged or "longest_stale_s" not in stats:
        return ""
    return (
        f"Stale reads, which the system does not claim to prevent: {stats['stale']} of {stats['checked']}, "
        f"{_missing_writes(stats['stale'], stats['longest_stale_s'])}."
    )


STALE_READ = ViolationType(
    code="stale-read",
    severity="critical",
    title="a read missed a committed value",
    damage=_stale_reads,
    rank=40,
    extent=_staleness,
)


PROMISE = Promise(
    name="linearizable-reads",
    statement="A read sees every value that was acknowledged, or read, before it began.",
    category="safety",
    check=FromRecord(ClientRecord, judge),
    violation_types=(STALE_READ,),
    needs=("clients",),
    opt_in=True,
    stat_labels={
        "checked": "reads checked",
        "met_a_fault": "of these, reads that met a fault",
        "stale": "stale reads",
        "longest_stale_s": "age of the stalest",
        "from_deposed_leaders": "stale reads from a deposed leader",
        "stale_by_server": "stale reads by server",
        "of_lost_values": "reads of values that were lost",
        "refused_by_cut_off_leaders": "reads that a cut-off leader did not answer",
    },
    unharmed=lambda _: "No read was stale.",
    remark=_remark,
)
