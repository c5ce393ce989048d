"""Guarantee `catch-up`: after full recovery, each member that served reads before serves up-to-date reads again.

A replica can follow its leader and yet never apply another entry. Only its clients notice that (docs/checking.md,
"catch-up"). `checker.waits` measures a duty for each member:

    applies   from the last full recovery on, while no fault is active and the member has joined a converged group
    is met    from its first successful final read, or from a read that finds the last value written before the duty
              began, or a later value

    reads of n2     ok  ok |  x  x  x  x  x  x      x  x  x  x  x  x
    values listed          |        10 10 40        40 40 40 40 40 40
    worst case    healed ->|  |<------------------------------------>|
    best case              |              |<------------------------>|

The rules:

1.  A *miss* is a failed read or connection, or a read that did not find a value older than the clients' timeout. A
    final read with missing values is left to `durability`. If that is not checked, or checks only the primary, the read
    is a miss as long as the leader has those values. A write that the primary has lost cannot be missed.
2.  The timer runs from the first miss to the last. In the best case it restarts where clients stopped asking, and when
    the member visibly makes progress: it lists more values than before, or finds a value as new as one that it had
    missed. In the worst case, it only pauses while the duty does not apply.
3.  A member that has not caught up by its last final read makes the run inconclusive, even within the deadline.
4.  With `leader_reads`, a member need not serve reads unless the history shows that followers do. It may also refuse
    its final read if exactly one server answered, and it has no other miss.
5.  The guarantee is tested only if some final read succeeded. Otherwise the client may be at fault.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from itertools import pairwise
from operator import attrgetter
from typing import Final, NamedTuple

from onethrone.checker import failover_cost
from onethrone.checker.facts import clients, values, writes
from onethrone.checker.facts.conditions import converged
from onethrone.checker.facts.fact import EFFECTS, Uncertainty
from onethrone.checker.facts.intervals import ALWAYS, FOREVER, Intervals, Span
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.findings import Findings
from onethrone.checker.history import Op
from onethrone.checker.interface import Guarantee, ViolationType, by_number
from onethrone.checker.results import Reason, Result, not_reported, seconds
from onethrone.checker.schema import RunOp
from onethrone.checker.waits import Duty, DutyWait, measure

DEADLINE_MIN_NS: Final = 10_000_000_000
"""The shortest deadline for catching up. Short timeouts speed up an election, but not the copying of data."""
GAINING: Final = Reason("catching-up", "it was visibly still catching up")
INTERRUPTED: Final = Reason("catching-up", "it had to rejoin or a new leader was elected during that time")
FEW_READS: Final = Reason("catching-up", "clients did not keep reading from it")


class Miss(NamedTuple):
    """A request that a member did not serve."""

    invoke: Op
    answer: Op


def deadline_ns(run: RunOp) -> int:
    """Returns how long a member may take to catch up after all faults are healed."""
    return max(DEADLINE_MIN_NS, run.convergence_ns + run.client_timeout_ns)


def check(table: Table) -> Result:
    """Checks that each member served up-to-date reads within the deadline after all faults were healed."""
    if not values.read_at_the_end(table):
        return not_reported(GUARANTEE.name, "no final read succeeded")
    findings, reasons, longest_s = Findings(table, GUARANTEE.name), [], 0.0
    for host in table.run.ensemble:
        misses, met_at = _misses(table, host)
        if not misses or not _must_serve(table, host, misses[0].invoke):
            continue
        asked = _due(table, host).within(misses[0].invoke.time, min(met_at, max(one.answer.time for one in misses)))
        uncertainties = list(_uncertainties(table, host, misses))
        best_case = [
            Duty(
                frozenset([host]),
                *span,
                deadline_ns(table.run),
                uncertainties=uncertainties,
                depends_on=_leaders(table, *span),
            )
            for span in asked
        ]
        breaks = [Uncertainty(INTERRUPTED, ("wait",), one.until, later.since) for one, later in pairwise(best_case)]
        worst_case = []
        if best_case:  # a single duty, whose timer only pauses between the best-case duties
            whole = best_case[0]._replace(until=best_case[-1].until, paused=ALWAYS - asked, uncertainties=breaks)
            worst_case.append(whole)
        waits = measure(table.written, best_case, worst_case)
        for wait in waits.overdue:
            _report_violation(findings, wait, misses)
        reasons += waits.reasons("did not serve up-to-date reads")
        if met_at == FOREVER and not (waits.overdue or waits.unclear) and _has_missed_its_last(table, host, misses):
            reasons.append(Reason(GAINING.code, f"{host} had not caught up when the final reads ended", (host,)))
        longest_s = max(longest_s, waits.longest_s)
    return findings.result({"deadline_s": seconds(deadline_ns(table.run)), "longest_s": longest_s}, reasons)


def _leaders(table: Table, since: int, until: int) -> frozenset[str]:
    """Returns the servers that may have led between two times, from which a member has to catch up."""
    return frozenset(table.written.hosts("leads", since, until))


@derived
def _recovery(table: Table) -> Span:
    """Returns the span that begins with the run's last full recovery and includes the shutdown, if that follows."""
    return max(table.phases.where(lambda phase: phase in ("everyone", "end")), default=(FOREVER, FOREVER))


@derived
def _due(table: Table, host: str) -> Intervals:
    """Returns the times during the last full recovery at which a member had rejoined, with no fault, and had to catch
    up.
    """
    group = table.written
    joined = group.when("joined", of=host).sure.within(*_recovery(table)) & converged(group, "recorded", "recorded")
    return joined - group.when(*EFFECTS).may - group.when("no-clients", "outsider", "suspect", "diverged", of=host).may


def _must_serve(table: Table, host: str, before: Op) -> bool:
    """Returns True if a host has to serve reads, which requires that it answered a read earlier than the op `before`.

    With `leader_reads`, the history must also show that followers serve reads.
    """
    reads = clients.of_class(table, "read")
    if not any(op.server == host and op.type == "ok" and op.index < before.index for op in reads):
        return False
    return not table.run.leader_reads or len(values.read_at_the_end(table)) > 1 or _followers_serve(table)


@derived
def _followers_serve(table: Table) -> bool:
    """Returns True if some server answered a read correctly while it was clearly not the leader.

    A polled server reports its role late, so a read counts only if it is far from all of that server's leaderships.
    """
    margin_ns = deadline_ns(table.run)
    return not all(
        table.written.when("leads", of=op.server).may.touches(op.time - margin_ns, op.time + margin_ns)
        for op in values.of(table).fresh
    )


# ---- what clients saw ------------------------------------------------------------------------------------------------


def _misses(table: Table, host: str) -> tuple[list[Miss], int]:
    """Returns the requests that a member failed to serve before it caught up, and when it did (`FOREVER` if never)."""
    due, known = _due(table, host), values.of(table)
    failed = [one for one in _failures(table) if one.invoke.server == host and one.invoke.time in due]
    may_refuse = table.run.leader_reads and len(values.read_at_the_end(table)) == 1
    if all(may_refuse and (one.answer.f, one.answer.type) == ("read-all", "fail") for one in failed):
        return [], FOREVER
    since = due.spans[0][0]
    newest = max((op.time for op in known.commits.values() if op.time < since), default=-FOREVER)
    times = [op.time for op, committed_at in _hits(table, host, since) if committed_at >= newest]
    times += [read.invoke.time for read in values.last_reads(table).get(host, ()) if _is_complete(table, read)]
    met_at = min(times, default=FOREVER)
    return [one for one in failed if one.invoke.time < met_at], met_at


@derived
def _failures(table: Table) -> list[Miss]:
    """Returns the failed connections and the failed, stale or incomplete reads of all servers since full recovery
    began.
    """
    known, (since, until) = values.of(table), _recovery(table)
    lost = {value for loss in failover_cost.losses(table) for value in loss.values} if table.run.replication else ()
    stale = (one for one in known.stale if one.ok.f == "read" and one.value not in lost)
    pairs = [
        *known.unanswered,
        *(one[:2] for one in stale if one.age_ns > table.run.client_timeout_ns),
        *(read[:2] for read in values.final_reads(table) if not _is_complete(table, read)),
        *(one for one in writes.attempts(table.written, since, until) if one.invoke.f == "connect"),
    ]
    misses = [Miss(invoke, answer) for invoke, answer in pairs if answer and invoke.time >= since]
    return sorted(misses, key=attrgetter("invoke.time"))


def _is_complete(table: Table, read: values.Listing) -> bool:
    """Returns True if a final read succeeded and shows no replica lag.

    Missing values count as lag only if the leader has them and `durability` does not check this server.
    """
    if read.answer.type != "ok" or not ("durability" in table.run.unchecked or table.run.replication):
        return read.answer.type == "ok"
    lost = (value for loss in values.losses(table) if loss.read is read.answer for value in loss.values)
    leaders = table.written.hosts("leads", read.invoke.time, read.answer.time + 1)
    lists = [one.values for leader in leaders for one in values.last_reads(table).get(leader, ())]
    return not any(value in listed for value in lost for listed in lists)


def _has_missed_its_last(table: Table, host: str, misses: list[Miss]) -> bool:
    """Returns True if the host's last final read is among its `misses`."""
    return any(Miss(read.invoke, read.answer) in misses for read in values.last_reads(table).get(host, [])[-1:])


def _hits(table: Table, host: str, since: int) -> list[tuple[Op, int]]:
    """Returns the host's reads from `since` on that found their value, each with when that value was committed."""
    known = values.of(table)
    later = known.fresh[bisect_left(known.fresh, since, key=attrgetter("time")) :]
    return [(op, known.commits[op.value[0]].time) for op in later if op.server == host]


def _gains(table: Table, host: str, since: int) -> Iterator[int]:
    """Yields the times at which a host visibly made progress: it listed more values, or found a new enough value."""
    lists = [read for read in values.last_reads(table).get(host, ()) if isinstance(read.answer.value, list)]
    yield from (later.answer.time for earlier, later in pairwise(lists) if later.values - earlier.values)
    stale = [
        (one.ok, one.commit.time) for one in values.of(table).stale if one.ok.server == host and one.ok.f == "read"
    ]
    oldest_missed = FOREVER
    for op, committed_at in sorted([*stale, *_hits(table, host, since)], key=lambda pair: pair[0].index):
        if op.value[1] is None:
            oldest_missed = min(oldest_missed, committed_at) if op.time >= since else FOREVER
        elif committed_at >= oldest_missed:
            oldest_missed = FOREVER
            yield op.time


def _uncertainties(table: Table, host: str, misses: list[Miss]) -> Iterator[Uncertainty]:
    """Yields the times that do not count in the best case: until a host's last progress, and while nobody read from it.

    Clients may pause for half the deadline, and while a final read from another server holds them up.
    """
    since, pause_ns = misses[0].invoke.time, deadline_ns(table.run) // 2
    yield from (Uncertainty(GAINING, ("wait",), since, time) for time in _gains(table, host, since))
    requests = [*misses, *(Miss(read.invoke, read.answer) for read in values.final_reads(table))]
    asking = Intervals((invoke.time, answer.time + 1) for invoke, answer in requests)
    yield from (
        Uncertainty(FEW_READS, ("wait",), *gap) for gap in asking.gaps(since, FOREVER) if gap[1] - gap[0] > pause_ns
    )


def _report_violation(findings: Findings, wait: DutyWait, misses: list[Miss]) -> None:
    """Adds a `not-caught-up` violation for an overdue wait, with the clients' last error."""
    (host,) = wait.duty.hosts
    answers = [one.answer for one in misses if one.invoke.time <= wait.until and one.answer.time >= wait.since]
    error = next((f"; clients got {op.error[:200]!r}" for op in reversed(answers) if op.error), "")
    message = (
        f"{host} did not serve up-to-date reads for {wait.describe_length()} "
        f"({wait.describe_deadline()}), although all faults were healed and it had rejoined{error}"
    )
    findings.add_wait(NOT_CAUGHT_UP, message, [op.index for op in (*answers[:1], *answers[-1:])], wait)


# ---- the declaration -------------------------------------------------------------------------------------------------

NOT_CAUGHT_UP = ViolationType(
    code="not-caught-up",
    severity="medium",
    title="a member did not catch up after all faults were healed",
    impact=lambda of: f"{of.worst_servers} did not catch up for {of.duration} after all faults were healed",
    rank=18,
    extent=by_number("duration_s"),
    data_fault_rule="refusal",
)


GUARANTEE = Guarantee(
    name="catch-up",
    statement=(
        "After all faults are healed, every member that serves reads catches up with the {leader} within the deadline."
    ),
    category="liveness",
    check=check,
    violation_types=(NOT_CAUGHT_UP,),
    needs=("clients", "deadlines"),
    declared_with="convergence",
    per_group=False,
    stat_labels={"deadline_s": "deadline", "longest_s": "longest time for a member to catch up"},
    condition="a member that has not caught up",
)
