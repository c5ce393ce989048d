"""Guarantee `durability`: a value that was acknowledged, or read as committed, is in every final read.

In ZAB and Raft, a committed entry survives every leader change. `checker.facts.values` defines the terms
(checker/rules.md, "durability").

The rules:

1.  No value is lost on any server.
2.  No read returns a value whose create ended as `fail`. With `dirty_reads`, this applies only to later final reads.
3.  No read returns a value that nobody had tried to create, or a different value than it asked for.
4.  The result is inconclusive if no write was acknowledged, or if a voter has no final read. With `leader_reads`, a
    voter may refuse the read (`fail`) if exactly one server answered. A voter that never rejoined after a data fault
    needs no final read, and neither does a witness. A delayed replica only has to answer with some list.
5.  The guarantee is tested only by writes that were acknowledged during a fault, or just before one.
6.  No final read lists a value twice. But the reading client may repeat values too, such as when its pages overlap. So
    duplicates are a violation only if most of those writes may have been retried, because they got a late answer or
    none. Otherwise the result is inconclusive.
7.  With `replication`, only the primary's final read counts (`checker.violations.client_writes`), and the run is
    inconclusive if only other servers answer. A loss within the run's limits is only a warning, and so is a loss that
    the settings ask for by not syncing to disk (`checker.violations.unsynced`).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from statistics import median
from typing import Any, Final

from onethrone.checker.analysis import failover_cost, run_stats
from onethrone.checker.facts import replicas, values, writes
from onethrone.checker.facts.fact import Proof
from onethrone.checker.facts.intervals import FOREVER, union
from onethrone.checker.facts.table import Table
from onethrone.checker.facts.values import LostValues
from onethrone.checker.history import Op
from onethrone.checker.interface import Guarantee, ViolationType, by_number
from onethrone.checker.model import ledger
from onethrone.checker.model.ledger import Write
from onethrone.checker.model.results import Reason, Result, ViolationRecord, format_duration, seconds
from onethrone.checker.model.wording import GuaranteeSummary, Phrases
from onethrone.checker.text.plural import join_with_and, plural
from onethrone.checker.violations import client_writes, fault_impact, indefinite_errors, lost_writes, unsynced
from onethrone.checker.violations.findings import Findings
from onethrone.checker.violations.loss_periods import loss_periods
from onethrone.checker.violations.lost_writes import list_values

FRESH_NS: Final = 5_000_000_000
"""A fault that begins this soon after a write tests it. The write may be only in memory: ext4 commits every 5 s."""
PROVEN_MAX: Final = 10
"""Maximum number of lost values for which a violation also names the ops that committed them."""
LATE_FACTOR: Final = 10
"""An acknowledgement is late if it took more than this many times the median."""
UNEXPOSED: Final = f"no write was acknowledged during a fault or in the {FRESH_NS / 1e9:g} s before one"


def check(table: Table) -> Result:
    """Checks for lost writes, duplicated writes, and reads of values that were never successfully written."""
    findings, known = Findings(table, GUARANTEE.name), values.of(table)
    counts = client_writes.account(table).counts
    for losses in client_writes.losses_by_uncertainty(table).values():
        _add_loss(table, findings, losses)
    _add_bad_reads(table, findings)
    _add_duplicates(table, findings)
    reasons = [] if known.acknowledged else [writes.none_acknowledged(table.written)]
    unread = list(_unread(table))
    reasons += findings.undecided(unread, LOST_WRITE) if counts.acknowledged else unread
    exposed = values.count_exposed(table, (ok.time for ok in known.acknowledged.values()), before_ns=FRESH_NS)
    stats: dict[str, Any] = {
        "creates": len(known.tried),
        "acknowledged": counts.acknowledged,
        "exposed_to_fault": exposed,
        "reads": known.answered,
        "servers_read_at_the_end": values.read_at_the_end(table),
    }
    if table.run.replication and counts.is_verified:
        stats["lost"] = counts.lost
    if dirty := values.dirty(table):
        stats["dirty_reads"] = len(dirty)
    result = findings.result(
        stats | run_stats.write_stats(table.written), reasons, None if exposed or reasons else UNEXPOSED
    )
    # A primary's lost writes are counted even if its settings allow them, provided that its clients can list them.
    if unread and counts.acknowledged and table.run.replication and values.final_reads(table):
        result.needs_proof = True
    return result


def _add_loss(table: Table, findings: Findings, losses: Sequence[LostValues]) -> None:
    """Adds one `lost-write` finding for all committed values that these final reads lack."""
    account, missing = client_writes.account(table), {value for loss in losses for value in loss.values}
    lost = [write for write in account.writes if write.value in missing]
    reads = [loss.read for loss in losses]
    servers = sorted({str(read.server) for read in reads})
    opening, closing = f"the final read on {join_with_and(servers)} is missing", ""
    if table.run.replication and len(servers) == 1:  # The reads of replicas do not count, but the events name them.
        opening = f"the final read on the {table.run.words.leader}, {servers[0]}, is missing"
    if len(servers) > 1 and any(len(loss.values) < len(missing) for loss in losses):
        opening, closing = "", f"are missing from the final read on at least one of {join_with_and(servers)}"
    finding = lost_writes.new_finding(findings, account, lost, opening, reads, reads[0].time, closing)
    windows = ledger.windows([one for one in lost if one.is_acknowledged] or lost, 2 * table.run.client_timeout_ns)
    finding.servers, finding.spans = servers, [ledger.span_of(window) for window in windows]
    finding.periods = loss_periods(table, account, lost, finding.spans)
    if _has_diverged(table, missing):
        finding.numbers["diverged"] = 1
        finding.message += ". The servers diverged"
    is_tolerated = False
    if table.run.replication:
        _describe_longest_window(table, finding, windows)
        is_asked_for = unsynced.explain(table, finding, windows)
        is_tolerated = _apply_limits(table, finding) or (is_asked_for and not _has_limits(table))
    else:
        proof = (op for write in lost[:PROVEN_MAX] for op in (write.answer, values.of(table).commits[write.value]))
        finding.ops = sorted({*finding.ops, *(op.index for op in proof)})
    causes = {one for read, part in losses for value in part for one in fault_impact.causes_of_loss(table, read, value)}
    is_over_limit = bool(failover_cost.describe_exceeded_limits([finding]))
    findings.append(finding, ["presence"], causes=causes, is_tolerated=is_tolerated, is_over_limit=is_over_limit)


def _has_diverged(table: Table, missing: Collection[int]) -> bool:
    """Returns True if another server still has at least half of the missing values, or a replica has any of them."""
    listed = union(reads[-1].values for reads in values.last_reads(table).values())
    kept = sum(1 for value in missing if value in listed)
    return kept > 0 if table.run.replication else 2 * kept >= len(missing)


def _describe_longest_window(table: Table, finding: ViolationRecord, windows: Sequence[Sequence[Write]]) -> None:
    """Adds a primary's longest window of lost writes to a finding, with advice.

    The proof cites that window, and the next write that survived, whose server did not have the lost writes.
    """
    window = max(windows, key=lambda one: one[-1].answer.time - one[0].request.time)
    since, until = ledger.span_of(window)
    direct = [write for write in window if write.answer.server]  # a write through a proxy does not show who lost it
    first, last = window[0].answer, (direct or window)[-1].answer
    later = (one.answer for one in client_writes.account(table).with_fate("found") if one.request.index > first.index)
    kept = next((ok for ok in later if ok.server), None)
    finding.ops = sorted({*finding.ops, *(op.index for op in (first, last, kept) if op)})
    finding.numbers |= {"first": first.value, "last": last.value} | ({"next_kept": kept.value} if kept else {})
    finding.numbers |= {"windows": len(windows), "window_s": seconds(until - since)}
    if table.run.replication and (setting := table.run.replication.loss_setting):
        finding.advice = (
            f"To lose fewer writes in a failover, configure {setting}. "
            "If a restart lost them instead, make the server sync each write to disk"
        )


def _apply_limits(table: Table, finding: ViolationRecord) -> bool:
    """Adds the run's limits on lost writes to a finding. Returns True if there are some, and none is exceeded."""
    deadlines = table.run.deadlines
    limits = [
        ("lost_writes", "lost_limit", deadlines.lost_writes),
        ("lost_writes_s", "window_limit_s", deadlines.lost_writes_s),
    ]
    stated = [(name, key, limit) for name, key, limit in limits if limit is not None]
    for name, key, limit in stated:
        finding.numbers[key] = limit
        finding.message += f"; the limit is {failover_cost.describe_limit(name, limit)}"
    return bool(stated) and not failover_cost.describe_exceeded_limits([finding])


def _has_limits(table: Table) -> bool:
    """Returns True if the user limited the lost writes. Such a limit holds whatever the cause of a loss is."""
    return table.run.deadlines.lost_writes is not None or table.run.deadlines.lost_writes_s is not None


def _add_bad_reads(table: Table, findings: Findings) -> None:
    """Adds a finding for each read that returned a wrong value, or a value whose write failed or never happened."""

    def add(kind: ViolationType, text: str, op: Op, total: int, first: int, *rests_on: Proof) -> None:
        message, servers = f"{text} (op {op.index})", [op.server] if op.server else []
        findings.add(kind, message, [op.index], servers, op.time, rests_on=rests_on, values=total, first=first)

    for op, failed in _aborted(table):
        what = f"the value {failed[0]} was" if len(failed) == 1 else f"the values {list_values(failed)} were"
        message, servers = f"{what} read although the write had definitely failed", [op.server] if op.server else []
        errors = [values.of(table).failed[value].error for value in failed]
        numbers = {"values": len(failed), "first": failed[0]}
        finding = findings.new(ABORTED_READ, f"{message} (op {op.index})", [op.index], servers, op.time, **numbers)
        indefinite_errors.blame_client(finding, errors)
        findings.append(finding, ())
    for op in values.of(table).mixed_up:
        add(GARBAGE_READ, f"a read of {op.value[0]} returned {op.value[1]}", op, 1, op.value[1])
    for op, total, sample in values.of(table).phantoms:
        text = f"a read returned values that no client wrote: {list_values(sample, total)}"
        has_failed = not table.run.dirty_reads and any(value in values.of(table).failed for value in sample)
        # A missing line could be the value's write. But that would not help if the write is known to have failed.
        add(GARBAGE_READ, text, op, total, sample[0], "presence" if has_failed else "lines")


def _add_duplicates(table: Table, findings: Findings) -> None:
    """Adds a finding for each final read that listed values twice. It is inconclusive unless retries are likely."""
    known = values.of(table)
    for read, repeated in values.repeats(table):
        took_ns = {value: ok.time - known.tried[value].time for value, ok in known.acknowledged.items()}
        late_ns = LATE_FACTOR * median(took_ns.values() or [0])
        retried = [value for value in repeated if took_ns.get(value, FOREVER) > late_ns]
        write = known.tried[(retried or repeated)[0]]
        message = (
            f"{read.server} returned {plural(len(repeated), 'value')} more than once, "
            "although each was written only once: "
            f"{list_values(repeated)} (op {read.index})"
        )
        ops, numbers = [write.index, read.index], {"values": len(repeated), "first": write.value}
        numbers["duplicated"] = client_writes.account(table).counts.duplicated
        finding = findings.new(DUPLICATE_WRITE, message, ops, [str(read.server)], read.time, **numbers)
        uncertainty = Reason(
            "repeated-values",
            "the writes were acknowledged promptly, so the duplicates may come from read_all rather than from retries",
        )
        causes = fault_impact.causes_of_disorder(table, [read], write.time)
        findings.append(finding, ["presence"], None if 2 * len(retried) > len(repeated) else uncertainty, causes)


def _aborted(table: Table) -> Iterator[tuple[Op, list[int]]]:
    """Yields each op that proves that a failed write was read, along with the values concerned.

    The op is the read or the write's `fail`, whichever came later.
    """
    known = values.of(table)
    ops, proven = {}, defaultdict(list)
    for value in sorted(value for value in known.failed if value in known.commits):
        fail = known.failed[value]
        if table.run.dirty_reads:
            reads = (read.answer for read in values.final_reads(table) if value in read.values)
            proofs = [read for read in reads if read.type == "ok" and read.index > fail.index]
        else:
            proofs = [max(fail, known.commits[value], key=lambda op: op.index)]
        for op in proofs:
            ops[op.index] = op
            proven[op.index].append(value)
    return ((ops[index], proven[index]) for index in sorted(ops))


def _unread(table: Table) -> Iterator[Reason]:
    """Yields an inconclusive reason if a server that needs a successful final read has none."""
    read = values.read_at_the_end(table)
    answers = {host: reads[-1].answer for host, reads in values.last_reads(table).items()}
    exempt = {*read, *fault_impact.never_rejoined(table.written), *table.hosts("undecided", FOREVER - 1)}
    exempt.update(table.run.without_data)
    # The list of a delayed replica is incomplete by design, and `catch-up` checks how far behind it is.
    exempt.update(host for host in table.run.delays_s if host in answers and isinstance(answers[host].value, list))
    if len(read) == 1 and table.run.leader_reads:
        exempt |= {host for host, answer in answers.items() if answer.type == "fail"}
    unread = [host for host in table.hosts("voter", FOREVER - 1) if host not in exempt]
    if table.run.replication:
        unread = [] if client_writes.last_reads(table) else [replicas.primaries(table).at(table.shutdown_at)]
    cause = next((f"; on {host}: {op.error}" for host in unread if (op := answers.get(host)) and op.error), "")
    if not read:
        yield Reason(
            "no-final-read", f"there is no final read (a read of all values after all faults are healed){cause}"
        )
    elif unread:
        yield Reason("no-final-read", f"no final read from {', '.join(unread)}{cause}", tuple(unread))


# ---- the declaration -------------------------------------------------------------------------------------------------


def _lost_writes(of: Phrases) -> str:
    """Describes the impact of lost writes, such as "Lost 37 of 530 acknowledged writes", over all final reads."""
    numbers, where = of.worst.numbers, ""
    if "diverged" in numbers and len(of.hosts) == 1:
        where = f" on {'the primary' if 'window_s' in numbers else of.servers} (the servers diverged)"
    if not numbers.get("lost") and "unacknowledged" in numbers:
        return f"Lost {plural(int(numbers['unacknowledged']), 'write')} that clients had read{where}"
    return f"Lost {lost_writes.share(of.worst)}{where}"


def _lost_write_details(of: Phrases) -> str:
    """Returns sentences on what `_lost_writes` leaves out: divergence of several servers, and unacknowledged writes."""
    if "window_s" in of.worst.numbers:
        windows, length = int(of.worst.numbers["windows"]), format_duration(of.worst.numbers["window_s"])
        when = f"{windows:,} separate periods, the longest lasting {length}" if windows > 1 else f"a period of {length}"
        return f"The lost writes were made during {when}."
    sentences = []
    if "diverged" in of.worst.numbers and len(of.hosts) != 1:
        sentences.append("The servers ended up with different data.")
    if of.worst.numbers.get("lost") and (only_read := int(of.worst.numbers.get("unacknowledged", 0))):
        sentences.append(f"Clients read {plural(only_read, 'unacknowledged write')} that later disappeared.")
    return " ".join(sentences)


def _duplicates(of: Phrases) -> str:
    """Describes the writes that any server applied twice. Older results only have the count of each server."""
    count = of.worst.numbers.get("duplicated") or of.worst.numbers.get("values", 1)
    return f"Applied {plural(int(count), 'write')} more than once"


def _values_read(of: Phrases) -> str:
    """Returns a phrase such as "3 values" for the bad values that were read, counting repeated reads only once."""
    by_first = {violation.numbers.get("first"): int(violation.numbers.get("values", 1)) for violation in of.violations}
    return plural(sum(by_first.values()), "value")


def _aborted_reads(of: Phrases) -> str:
    """Describes reads of failed writes. If the client only guessed that the writes failed, the sentence says so."""
    if all(indefinite_errors.MARK in violation.numbers for violation in of.violations):
        return f"The client may be at fault: it answered `fail` for {_values_read(of)} that had in fact been written"
    return f"Clients read {_values_read(of)} whose write had failed"


def _held(summary: GuaranteeSummary) -> str:
    """Returns the summary's clause for a run in which durability held, with the number of writes that faults tested."""
    stats = summary.result.stats
    values = plural(stats["acknowledged"], "acknowledged write")
    return f"none of {values} was lost ({stats['exposed_to_fault']:,} during or just before a fault)"


def _unharmed(summary: GuaranteeSummary) -> str:
    """Returns "No acknowledged write was lost." for a run that failed otherwise, or "" if that could be misleading."""
    if summary.is_violated("linearizable"):
        return ""
    return "No acknowledged write was lost."


def _dirty_reads(summary: GuaranteeSummary) -> str:
    """Returns a sentence about unacknowledged values that were read and later disappeared, or "" if there were none."""
    if not (count := summary.result.stats.get("dirty_reads")):
        return ""
    return f"Dirty reads: clients read {plural(count, 'unacknowledged value')} that later disappeared."


LOST_WRITE = replace(lost_writes.BY_CLUSTER, impact=_lost_writes, details=_lost_write_details)

ABORTED_READ = ViolationType(
    code="aborted-read",
    severity="critical",
    title="a read returned a value whose write had failed",
    hint="Report a write as failed only if it can never take effect. Otherwise report its outcome as unknown",
    impact=_aborted_reads,
    rank=20,
)

GARBAGE_READ = ViolationType(
    code="garbage-read",
    severity="critical",
    title="a read returned a value that was never written",
    hint="Start from empty data that no other program writes to. If you did, look for data corruption in the server",
    impact=lambda of: f"Clients read {_values_read(of)} that no client wrote",
    rank=30,
    data_fault_rule="corrupt read",
)

DUPLICATE_WRITE = ViolationType(
    code="duplicate-write",
    severity="critical",
    title="a write was applied twice",
    hint="Give each write an ID, so that the server can ignore a retry of a write that it has applied",
    impact=_duplicates,
    headline="{cluster} {impact}",
    rank=66,
    extent=by_number("values"),
)


GUARANTEE = Guarantee(
    name="durability",
    statement="Every value that was acknowledged, or read as committed, is still there at the end of the run.",
    category="safety",
    check=check,
    per_group=False,
    violation_types=(LOST_WRITE, ABORTED_READ, GARBAGE_READ, DUPLICATE_WRITE),
    needs=("clients",),
    accounts=lambda table: [client_writes.account(table)],
    stat_labels={
        "creates": "writes sent",
        "acknowledged": "writes acknowledged",
        "lost": "acknowledged writes missing on the primary",
        "exposed_to_fault": "writes acknowledged during or just before a fault",
        "reads": "reads answered, including final reads",
        "dirty_reads": "unacknowledged values that were read and later disappeared",
        "longest_without_write_s": "longest time without an acknowledged write",
        "without_write_from_s": "longest write outage began at",
        "application_wait_s": "longest write outage through the proxy or Sentinels",
    },
    held=_held,
    unharmed=_unharmed,
    remark=_dirty_reads,
)
