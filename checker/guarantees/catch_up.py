"""Guarantee `catch-up`: once faults are healed, each member that served reads before serves up-to-date reads again.

A replica can follow its leader and yet never apply another entry. Only its clients notice that (checker/rules.md,
"catch-up"). A gap lasts from a member's first miss to its last, while all faults so far are healed. It ends with a
successful final read, or with a read that finds the last value written before the first miss, or a later value.

    reads of n2     ok  ok |  x  x  x  x  x  x      x  x  x  x  x  x
    values listed          |        10 10 40        40 40 40 40 40 40
    gap           healed ->|  |<------------------------------------>|
    catching-up               |-----------|

The rules:

1.  A *miss* is a failed read or connection, or a read that did not find a value older than the clients' timeout. A
    final read with missing values is left to `durability`. If that is not checked, or checks only the primary, the read
    is a miss as long as the leader has those values. A write that the primary has lost cannot be missed.
2.  A member visibly makes progress if it lists more values than before, or finds a value as new as one that it missed.
3.  A member that has not caught up by its last final read makes the run inconclusive, even within the deadline.
4.  With `leader_reads`, a member need not serve reads unless the history shows that followers do. It may also refuse
    its final read if exactly one server answered, and it has no other miss.
5.  The guarantee is tested only if some final read succeeded. Otherwise the client may be at fault.
6.  A delayed replica cannot miss a value that is younger than its delay, and gets its delay on top of the deadline. Its
    lists always grow, so they show progress only if its lag shrinks.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from operator import attrgetter
from typing import Final, NamedTuple

from onethrone.checker.analysis import recovery
from onethrone.checker.deadlines.comparison import GapPiece, compare
from onethrone.checker.deadlines.interface import GapRule
from onethrone.checker.deadlines.members import MemberGap
from onethrone.checker.facts import clients, values, writes
from onethrone.checker.facts.intervals import FOREVER, Intervals, Span
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.interface import Guarantee, ViolationType, by_number
from onethrone.checker.model.results import Reason, Result, not_reported, seconds
from onethrone.checker.violations import client_writes
from onethrone.checker.violations.findings import Findings

GAINING: Final = Reason("catching-up", "it was visibly still catching up")


class Miss(NamedTuple):
    """A request that a member did not serve."""

    invoke: Op
    answer: Op


@dataclass(frozen=True)
class ReadGap(MemberGap):
    """The requests that a member missed in a row."""

    title = "`catch-up`"
    idle_reason = Reason("catching-up", "clients did not keep reading from it")
    misses: list[Miss] = field(compare=False)
    has_caught_up: bool
    """Whether the member caught up before the next fault."""

    def requests(self, table: Table) -> list[Span]:
        """Returns when each miss was sent and when it was answered."""
        return [(invoke.time, answer.time) for invoke, answer in self.misses]

    def pauses(self, table: Table, counted: Intervals) -> Intervals:
        """Returns the pauses of more than half the deadline. A final read from another server is not a pause."""
        misses = (one for one in self.misses if one.invoke.time in counted)
        requests = [*misses, *(Miss(read.invoke, read.answer) for read in values.final_reads(table.root))]
        asking = Intervals((request.invoke.time, _waited_until(table, request) + 1) for request in requests)
        return Intervals(
            span for span in asking.gaps(self.since, FOREVER) if 2 * (span[1] - span[0]) > self.deadline_ns
        )


def check(table: Table) -> Result:
    """Checks that each member served up-to-date reads within the deadline whenever all faults were healed."""
    if not values.read_at_the_end(table):
        return not_reported(GUARANTEE.name, "no final read succeeded")
    findings = Findings(table, GUARANTEE.name)
    gaps = [gap for host in table.run.ensemble for gap in _gaps(table, host)]
    waits = findings.add_sums(compare(table.written, gaps))
    reasons = findings.undecided(waits.reasons("did not serve up-to-date reads"), NOT_CAUGHT_UP)
    for wait in waits.missed:
        _report_violation(table, findings, wait)
    late = {host for wait in waits.overdue for host in wait.gap.hosts}
    for gap in gaps:
        if not gap.has_caught_up and gap.host not in late and _has_missed_its_last(table, gap.host, gap.misses):
            reasons.append(
                Reason(GAINING.code, f"{gap.host} had not caught up when the final reads ended", (gap.host,))
            )
    stats = {"deadline_s": seconds(recovery.deadline_ns(table.run)), "longest_s": waits.longest_s}
    return findings.result(stats, reasons)


def _due(table: Table, host: str) -> Intervals:
    """Returns the times at which a member had rejoined, with no fault, and had to catch up."""
    return recovery.serving(table.written, host, "may")


def _must_serve(table: Table, host: str, answer: Op) -> bool:
    """Returns True if a host has to serve reads, which it does from the first read that it answered, stale or not.

    With `leader_reads`, the history must also show that followers serve reads.
    """
    if _first_read(table, host) > answer.index:
        return False
    return not table.run.leader_reads or len(values.read_at_the_end(table)) > 1 or _followers_serve(table)


@derived
def _first_read(table: Table, host: str) -> int:
    """Returns the index of the first read that a host answered, or `FOREVER` if it answered none."""
    reads = table.record.reads
    others = (op.index for op in clients.of_class(table, "read") if op.server == host and op.type == "ok")
    return min(next(reads.of_server(reads.indexes, host), FOREVER), next(others, FOREVER))


@derived
def _followers_serve(table: Table) -> bool:
    """Returns True if some server answered a read correctly while it was clearly not the leader.

    A polled server reports its role late, so a read counts only if it is far from all of that server's leaderships.
    """
    margin_ns = recovery.deadline_ns(table.run)
    return not all(
        table.written.when("leads", of=server).may.touches(time - margin_ns, time + margin_ns)
        for server, fresh in values.of(table).fresh.items()
        for time in map(table.record.reads.times.__getitem__, fresh)
    )


# ---- what clients saw ------------------------------------------------------------------------------------------------


def _gaps(table: Table, host: str) -> Iterator[ReadGap]:
    """Yields each series of a member's stale or failed reads while all faults were healed.

    A series ends when the member catches up, or when the next fault begins.
    """
    due = _due(table, host)
    own = [one for one in _failures(table) if one.invoke.server == host and one.invoke.time in due]
    deadline_ns, label = recovery.deadline_ns(table.run), f"without an up-to-date read from {host}"
    may_refuse = table.run.leader_reads and len(values.read_at_the_end(table)) == 1
    for start, end in recovery.healed(table.written, "may"):
        first, last = (bisect_left(own, time, key=attrgetter("invoke.time")) for time in (start, end))
        failed = [one for one in own[first:last] if _must_serve(table, host, one.answer)]
        if all(may_refuse and (one.answer.f, one.answer.type) == ("read-all", "fail") for one in failed):
            continue
        while failed:
            met_at = _caught_up_at(table, host, failed[0].invoke.time + 1, end)
            count = bisect_left(failed, met_at, key=attrgetter("invoke.time"))
            misses, failed = failed[:count], failed[count:]
            if misses:
                span = misses[0].invoke.time, min(met_at, max(one.answer.time for one in misses))
                yield ReadGap(frozenset([host]), *span, deadline_ns, misses, met_at < FOREVER, label=label)


def _caught_up_at(table: Table, host: str, since: int, until: int) -> int:
    """Returns when a read first showed that a member had all values committed before `since`, in ns.

    Returns `FOREVER` if no read between `since` and `until` did.
    """
    commits = _commit_times(table)
    position = bisect_left(commits, since)
    newest = commits[position - 1] if position else -FOREVER
    hits = (read.time for read in _hits(table, host, since, until) if read.committed_at >= newest)
    finals = [read for read in values.final_reads(table) if read.answer.server == host and _is_complete(table, read)]
    return min([next(hits, FOREVER), *(read.invoke.time for read in finals if since <= read.invoke.time < until)])


@derived
def _commit_times(table: Table) -> list[int]:
    """Returns the times at which values were committed, in order."""
    return sorted(op.time for op in values.of(table).commits.values())


@derived
def _failures(table: Table) -> list[Miss]:
    """Returns the failed connections and the failed, stale or incomplete reads of all servers."""
    known = values.of(table)
    lost = client_writes.missing(table) if table.run.replication else ()
    stale = (one for one in known.stale if one.ok.f == "read" and one.value not in lost)
    pairs = [
        *known.unanswered,
        *(one[:2] for one in stale if one.age_ns > _allowed_lag_ns(table, one.invoke)),
        *(read[:2] for read in values.final_reads(table) if not _is_complete(table, read)),
        *writes.failed_connections(table.written),
    ]
    misses = [Miss(invoke, answer) for invoke, answer in pairs if answer]
    return sorted(misses, key=attrgetter("invoke.time"))


def _allowed_lag_ns(table: Table, request: Op) -> int:
    """Returns how far the server of a request may lag: one client timeout, plus any configured replica delay."""
    return table.run.client_timeout_ns + values.delay_ns(table, request)


def _is_complete(table: Table, read: values.Listing) -> bool:
    """Returns True if a final read succeeded and shows no replica lag.

    Missing values count as lag only if the leader has them and `durability` does not check this server.
    """
    if values.delay_ns(table, read.invoke):
        has_listed = isinstance(read.answer.value, list)
        return has_listed and values.lag_ns(table, read) <= _allowed_lag_ns(table, read.invoke)
    if read.answer.type != "ok" or not ("durability" in table.run.unchecked or table.run.replication):
        return read.answer.type == "ok"
    lost = (value for loss in values.losses(table) if loss.read is read.answer for value in loss.values)
    leaders = table.written.hosts("leads", read.invoke.time, read.answer.time + 1)
    lists = [one.values for leader in leaders for one in values.last_reads(table).get(leader, ())]
    return not any(value in listed for value in lost for listed in lists)


def _has_missed_its_last(table: Table, host: str, misses: list[Miss]) -> bool:
    """Returns True if the host's last final read is among its `misses`."""
    return any(Miss(read.invoke, read.answer) in misses for read in values.last_reads(table).get(host, [])[-1:])


class _Answer(NamedTuple):
    """The `ok` of a read of a value that was committed before the read began."""

    op_index: int
    time: int
    committed_at: int
    is_found: bool


def _hits(table: Table, host: str, since: int, until: int) -> Iterator[_Answer]:
    """Yields the host's reads between two times that found their value."""
    known, reads = values.of(table), table.record.reads
    fresh = known.fresh.get(host, ())
    first, end = (bisect_left(fresh, time, key=reads.times.__getitem__) for time in (since, until))
    for position in map(fresh.__getitem__, range(first, end)):
        committed_at = known.commits[reads.keys[position]].time
        yield _Answer(reads.indexes[position], reads.times[position], committed_at, is_found=True)


def _improved(table: Table, host: str, lists: list[values.Listing]) -> Iterator[values.Listing]:
    """Yields the reads in `lists` that show a host catching up, because they have values that the read before lacked.

    For a delayed replica, a read must instead show that its lag has dropped by more than a client timeout.
    """
    if host not in table.run.delays_s:
        yield from (later for earlier, later in pairwise(lists) if later.values - earlier.values)
        return
    highest_ns = 0
    for read in lists:
        lag_ns = values.lag_ns(table, read)
        if lag_ns < highest_ns - table.run.client_timeout_ns:
            highest_ns = lag_ns
            yield read
        highest_ns = max(highest_ns, lag_ns)


def _gains(table: Table, host: str, since: int, until: int) -> Iterator[int]:
    """Yields the times at which a host visibly made progress: it listed more values, or found a new enough value."""
    lists = [read for read in values.last_reads(table).get(host, ()) if isinstance(read.answer.value, list)]
    yield from (read.answer.time for read in _improved(table, host, lists) if read.invoke.time <= until)
    stale = [
        _Answer(one.ok.index, one.ok.time, one.commit.time, is_found=False)
        for one in values.of(table).stale
        if one.ok.server == host and one.ok.f == "read"
    ]
    oldest_missed = FOREVER
    for read in sorted([*stale, *_hits(table, host, since, until)]):
        if not read.is_found:
            oldest_missed = min(oldest_missed, read.committed_at) if read.time >= since else FOREVER
        elif read.committed_at >= oldest_missed:
            oldest_missed = FOREVER
            yield read.time


def _waited_until(table: Table, request: Miss) -> int:
    """Returns when a request was answered, but at most two client timeouts after it was sent, since a client may stall.

    That limit does not apply to `read-all`, or if the run has no client timeout.
    """
    invoke, answer = request
    if table.run.client_timeout_s is None or invoke.f == "read-all":  # a final read may take longer
        return answer.time
    return min(answer.time, invoke.time + 2 * table.run.client_timeout_ns)


def _until_last_progress(table: Table, gap: ReadGap) -> Intervals:
    return Intervals((gap.since, time) for time in _gains(table.root, gap.host, *gap.span))


def _report_violation(table: Table, findings: Findings, wait: GapPiece) -> None:
    """Adds a `not-caught-up` violation for an overdue wait, with the clients' last error."""
    (host,) = wait.gap.hosts
    misses = [one for one in _failures(table) if one.invoke.server == host and one.invoke.time >= wait.whole.since]
    answers = [one.answer for one in misses if one.invoke.time <= wait.until and one.answer.time >= wait.since]
    error = next((f"; clients got {op.error[:200]!r}" for op in reversed(answers) if op.error), "")
    message = (
        f"{host} did not serve up-to-date reads for {wait.describe_length()} "
        f"({wait.describe_deadline()}), although all faults were healed and it had rejoined{error}"
    )
    if delay_s := table.run.delays_s.get(host):
        message += f"; the deadline includes its declared delay of {delay_s:g} s"
    ops = [op.index for op in (*answers[:1], *answers[-1:])]
    findings.add_miss(NOT_CAUGHT_UP, message, ops, wait)


# ---- the declaration -------------------------------------------------------------------------------------------------

RULES = (
    GapRule(
        name="catching-up",
        applies_to=ReadGap,
        effect="splits",
        label="while it was visibly catching up",
        when="From the start of the gap until the member last makes progress: it lists more values than before, or "
        "returns a value as new as one that it had missed.",
        uncertainty=_until_last_progress,
        reason=lambda _table, _gap: GAINING,
    ),
    GapRule(
        name="delayed-replica",
        applies_to=ReadGap,
        effect="extends",
        label="for the replica's declared delay",
        when="The member is a delayed replica. Its `delay_s` is added.",
        allowance=lambda table, gap: gap.extra(values.delay_ns(table.root, gap.misses[0].invoke)),
    ),
)

NOT_CAUGHT_UP = ViolationType(
    code="not-caught-up",
    severity="medium",
    title="a member did not catch up after all faults were healed",
    hint=(
        "Make replication resume after a fault. If the member lags on purpose, list it under `delayed_replicas` in "
        "the system file"
    ),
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
