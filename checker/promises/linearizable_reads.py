"""Promise `linearizable-reads`: a read sees every value that was acknowledged, or read, before it began.

`checker.read_log` finds the stale reads.  This module decides what they mean (docs/history.md, "linearizable-reads"):

*   The promise is opt-in.  For a system that does not claim it, stale reads are counted, and none is a violation.
*   A read that missed a value which a final read lacks too shows a lost write.  Where `durability` is judged, that is
    its violation.  Such reads only keep this promise from being valid.
*   The stale reads of one server are one violation, whose proof is the stalest of them.  Those that it answered as a
    deposed leader are a second one.  Those after a disk lost synced data are kept apart too, and are then withdrawn.
    So are those that a data fault explains.
*   It is not tested if no read was answered for which a value was due.
"""

from __future__ import annotations

from collections import Counter
from typing import Any

from onethrone.checker.catalog import DATA_FAULT
from onethrone.checker.inconclusive import RunFacts
from onethrone.checker.plural import plural
from onethrone.checker.promises.durability import UNTRIED, Durability
from onethrone.checker.read_log import StaleRead
from onethrone.checker.results import Reason, Result, Violations, format_age, seconds

UNTESTED = "no read asked for a value that was already acknowledged or read, and got an answer"


class LinearizableReads:
    """Checks `linearizable-reads` over the reads that `durability` has consumed."""

    name = "linearizable-reads"

    def __init__(self, durability: Durability, facts: RunFacts) -> None:
        self._durability = durability
        self._facts = facts
        self._run = durability.cluster.run

    def finish(self) -> Result:
        """Returns the result, after the last op."""
        log, lost = self._durability.read_log, self._durability.lost_values
        stale = log.stale
        if self._durability.name not in self._run.unjudged:
            stale = [read for read in stale if lost[read.value] == UNTRIED]
        of_lost_values = len(log.stale) - len(stale)
        stats = self._stats(stale, of_lost_values)
        if self.name in self._run.unjudged:
            return Result(self.name, "unknown", stats=stats if log.checked else {}, judged=False)
        merged: dict[tuple[str | None, bool, bool, bool], list[StaleRead]] = {}
        for read in stale:
            excused = self._facts.after_lost_sync(read.ok.time, read.ok.index)
            merged.setdefault((read.ok.server, read.successor is not None, excused, bool(read.causes)), []).append(read)
        violations = Violations(self.name)
        for reads in merged.values():
            self._accuse(violations, reads)
        reasons = []
        if of_lost_values and not stale:
            message = f"{plural(of_lost_values, 'read')} missed values that were lost, which durability reports"
            reasons.append(Reason("values-lost", message))
        return violations.result(stats, reasons, "" if log.checked else UNTESTED)

    def _stats(self, stale: list[StaleRead], of_lost_values: int) -> dict[str, Any]:
        log = self._durability.read_log
        stats: dict[str, Any] = {"checked": log.checked, "stale": len(stale) + log.more_stale}
        if stale:
            stats["longest_stale_s"] = seconds(max(read.age_ns for read in stale))
            stats["from_deposed_leaders"] = sum(read.successor is not None for read in stale)
            stats["stale_by_server"] = dict(Counter(read.ok.server for read in stale if read.ok.server))
        if of_lost_values:
            stats["of_lost_values"] = of_lost_values
        return stats | {"refused_by_cut_off_leaders": log.refused}

    def _accuse(self, violations: Violations, reads: list[StaleRead]) -> None:
        worst = max(reads, key=lambda read: read.age_ns)
        server, commit, leader = worst.ok.server, worst.commit, self._run.words.leader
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
        if self._run.read_mode:
            message += f" (read mode: {self._run.read_mode})"
        violations.add(
            "stale-read",
            message,
            [worst.invoke.index, worst.ok.index, *([] if commit is None else [commit.index])],
            [server] if server else [],
            worst.causes or worst.faults,
            worst.ok.time,
            leader=worst.successor,
            reads=len(reads),
            value=worst.value,
            age_s=round(worst.age_ns / 1e9, 6),
            first_s=seconds(min(read.invoke.time for read in reads)),
            last_s=seconds(max(read.ok.time for read in reads)),
        )
        if worst.causes and violations.count == len(violations.listed):
            violations.listed[-1].excuse = DATA_FAULT
