"""Guarantee `application-writes`: each write that an application acknowledged is in its final list exactly once.

Onethrone sends every value once, and never retries. After all faults are healed, it asks the application for all values
(`plugins.applications.checker.requests`):

    acknowledged    1  2  3  4  5        refused    6
    final list      1  2  2     5  6
                          |  |     `---- a refused write was applied
                          |  `---------- 3 and 4 are lost
                          `------------- 2 is a duplicate

The rules:

1.  These findings are warnings, unless the application rules them out.
2.  A write with an unknown outcome may be listed once, or not at all.
3.  The cluster or the application is blamed for a loss only with proof (`plugins.applications.checker.ledger`).
4.  A list that looks like one page of a longer list proves no loss, and makes the run inconclusive. So does a run
    without a final list.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from onethrone.checker.facts.intervals import Intervals
from onethrone.checker.facts.table import Table
from onethrone.checker.facts.writes import Attempt
from onethrone.checker.history import Op
from onethrone.checker.interface import Guarantee, ViolationType, by_number
from onethrone.checker.model import ledger
from onethrone.checker.model.election_kinds import AMONG_SERVERS
from onethrone.checker.model.ledger import Account
from onethrone.checker.model.levels import ALWAYS_WARNING
from onethrone.checker.model.results import Reason, Result, ViolationRecord
from onethrone.checker.model.wording import Phrases
from onethrone.checker.text.plural import plural
from onethrone.checker.violations import client_writes, lost_writes
from onethrone.checker.violations.findings import Findings
from onethrone.plugins.applications.checker import ledger as application_ledger
from onethrone.plugins.applications.checker import requests as applications
from onethrone.plugins.applications.checker.ledger import APPLICATION, SAME_TIME_NS
from onethrone.plugins.applications.checker.requests import FinalList
from onethrone.plugins.applications.checker.run_part import applications_of

EXAMPLES_MAX: Final = 5

EVIDENCE: Final = {
    APPLICATION: "The application is responsible{part}: the cluster kept the writes that came after them",
    ledger.CLUSTER: (
        "The cluster is responsible{part}: every leader within the application's reach also lost Onethrone's own "
        "writes just before and after them"
    ),
    ledger.UNKNOWN: "Cause unknown{part}: the history does not show whether the cluster or the application lost them",
}


def check(table: Table) -> Result:
    """Compares the writes that each application acknowledged or refused with its final list."""
    findings, reasons, stats = Findings(table, GUARANTEE.name), [], {"acknowledged": 0}
    for name, entry in applications_of(table.run).items():
        if not entry.lists:
            continue
        account = application_ledger.account(table, name)
        stats["acknowledged"] += account.counts.acknowledged
        if (listed := applications.final_list(table, name)) is None:
            reasons.append(_why_no_list(table, name))
            continue
        if account.counts.unverified:
            reasons.append(_why_incomplete(table, account, listed))
        _check_losses(table, findings, account, listed)
        reasons += _why_cause_matters(table, findings, account)
        _check_duplicates(table, findings, name, listed)
        _check_refused(table, findings, name, listed)
    return findings.result(stats, reasons)


def _why_no_list(table: Table, name: str) -> Reason:
    """Returns the inconclusive reason for an application without a final list, with the error of the last attempt."""
    errors = [op.error for op in applications.list_attempts(table, name) if op.error]
    cause = f" ({errors[-1][:200]})" if errors else ""
    message = f"{name} did not list its values after all faults were healed{cause}, so lost writes were not counted"
    return Reason("no-final-read", message)


# ---- lost writes -----------------------------------------------------------------------------------------------------


def _why_incomplete(table: Table, account: Account, listed: FinalList) -> Reason:
    """Returns the inconclusive reason for an application whose final list looks like one page of a longer list."""
    advice = "raise the limit in the `list` request, or set `next_page`"
    if applications_of(table.run)[account.writer].kind == "program":
        advice = "check that the program answers `list` with all of its values"
    message = (
        f"{account.writer} listed {plural(listed.values.length_ns, 'value')}, which looks like one page of a longer "
        f"list, so it is unknown whether {plural(account.counts.unverified, 'missing write')} got lost; {advice}"
    )
    return Reason("incomplete-list", message)


def _check_losses(table: Table, findings: Findings, account: Account, listed: FinalList) -> None:
    """Adds one finding for all acknowledged writes that an application's final list lacks."""
    if not (lost := account.with_fate("lost")):
        return
    name, lost_by = account.writer, account.counts.lost_by
    proof = [listed.answer, *(op for write in (lost[0], lost[-1]) for op in (write.request, write.answer))]
    opening = f"the final list of {name} is missing"
    finding = lost_writes.new_finding(findings, account, lost, opening, proof, lost[0].answer.time)
    finding.service, finding.advice = name, _advice(table, account, listed)
    finding.spans = _spans([Attempt(write.request, write.answer) for write in lost])
    finding.numbers |= {f"lost_by_{cause}": count for cause, count in lost_by.items()}
    finding.message += f". {_describe_causes(finding)}"
    # A fault that deleted a server's data may lose writes although everybody behaves correctly.
    is_explained = APPLICATION not in lost_by and bool(table.when("data").may)
    is_ruled_out = ledger.LOST_WRITE in applications_of(table.run)[name].rules_out
    findings.append(finding, ["presence"], is_tolerated=is_explained or not is_ruled_out)


def _why_cause_matters(table: Table, findings: Findings, account: Account) -> Iterator[Reason]:
    """Yields a reason if `--fail-on` names a cause, which the losses with an unknown cause may have had."""
    policy, unknown = table.run.warning_policy, f"{ledger.LOST_WRITE}:{ledger.UNKNOWN}"
    is_decided = unknown in policy.accept or policy.level_of_warning(unknown) == "failure"
    count = account.counts.lost_by.get(ledger.UNKNOWN)
    if count and not is_decided and findings.would_fail(LOST_WRITE, is_tolerated=True):
        message = f"--fail-on names a cause, but it is unknown who lost {plural(count, 'write')} to {account.writer}"
        yield Reason("cause-unknown", message, time=account.with_fate("lost")[0].answer.time)


def _advice(table: Table, account: Account, listed: FinalList) -> str:
    """Says where to look for the reason for an application's lost writes, or returns "" if we cannot tell."""
    name, causes, own = account.writer, set(account.counts.lost_by), client_writes.account(table).counts
    if ledger.CLUSTER in causes and APPLICATION not in causes:
        setting = table.run.replication and table.run.replication.loss_setting
        return f"To reduce write loss, configure {setting}" if setting else ""
    if application_ledger.has_page_size(listed):
        return f"The final list has a typical page size, so first check that {name} lists all of its values"
    advice = f"Check whether {name} swallows database errors, answers before it commits, or has a worker that stopped"
    if applications_of(table.run)[name].kind == "http":
        advice += ". Any response with a 2xx status counts as an acknowledgement, even if its body reports an error"
    if APPLICATION not in causes and own.is_verified and not client_writes.missing(table):
        return f"The cluster lost none of the writes by Onethrone's own clients. {advice}"
    return advice


def _describe_causes(finding: ViolationRecord) -> str:
    """Returns a sentence for each cause of a finding's lost writes, without the last period."""
    sentences = []
    for cause, text in EVIDENCE.items():
        if count := int(finding.numbers.get(f"lost_by_{cause}", 0)):
            sentences.append(text.format(part=f" for {count:,} of them" if len(finding.causes) > 1 else ""))
    return ". ".join(sentences)


# ---- duplicate and refused writes ------------------------------------------------------------------------------------


def _check_duplicates(table: Table, findings: Findings, name: str, listed: FinalList) -> None:
    """Adds a finding if the final list has values more than once."""
    duplicated = application_ledger.account(table, name).with_fate("duplicated")
    if not (writes := [Attempt(write.request, write.answer) for write in duplicated]):
        return
    text = f"has {plural(len(writes), 'value')} more than once, although Onethrone sent each only once"
    finding = _new_finding(table, findings, DUPLICATE_WRITE, name, listed, writes, text)
    finding.advice = "A write may have been committed although its reply was lost. Retry only idempotent writes"
    is_ruled_out = "duplicate-write" in applications_of(table.run)[name].rules_out
    findings.append(finding, ["presence"], is_tolerated=not is_ruled_out)


def _check_refused(table: Table, findings: Findings, name: str, listed: FinalList) -> None:
    """Adds a finding if the final list has values whose write the application said had certainly not happened."""
    refused = [write for write in applications.requests(table, name) if write.answer and write.answer.type == "fail"]
    if not (writes := [write for write in refused if write.invoke.value in listed.values]):
        return
    error = next(write.answer.error for write in writes if write.answer)
    text = f"has {plural(len(writes), 'value')} whose write was refused with {str(error)[:200]!r}"
    finding = _new_finding(table, findings, REFUSED_WRITE_APPLIED, name, listed, writes, text)
    finding.advice = "After a timeout or a lost connection, report the outcome as unknown, and not as a failure"
    findings.append(finding, ["presence"])


def _new_finding(
    table: Table,
    findings: Findings,
    kind: ViolationType,
    name: str,
    listed: FinalList,
    writes: Sequence[Attempt],
    text: str,
) -> ViolationRecord:
    """Returns a finding about some writes, dated at the first of them. `text` says what is wrong with the list."""
    examples = ", ".join(str(write.invoke.value) for write in writes[:EXAMPLES_MAX])
    message = f"the final list of {name} {text}: {examples}{', ...' if len(writes) > EXAMPLES_MAX else ''}"
    proof: list[Op] = [listed.answer, *(op for write in writes[:EXAMPLES_MAX] for op in write if op)]
    acknowledged = application_ledger.account(table, name).counts.acknowledged
    numbers = {"writes": len(writes), "acknowledged": acknowledged, "first": writes[0].invoke.value}
    finding = findings.new(kind, message, [op.index for op in proof], [], _span(writes[0])[1], **numbers)
    finding.service, finding.spans = name, _spans(writes)
    return finding


def _spans(writes: Sequence[Attempt]) -> list[tuple[int, int]]:
    """Returns the periods in which these writes were sent and answered, with short gaps closed, in ns."""
    widened = Intervals((since, until + SAME_TIME_NS) for since, until in map(_span, writes))
    return [(since, until - SAME_TIME_NS) for since, until in widened]


def _span(write: Attempt) -> tuple[int, int]:
    """Returns when a write was sent and when it was answered, in ns. A write without an answer takes no time."""
    return write.invoke.time, (write.answer or write.invoke).time + 1


# ---- the declaration -------------------------------------------------------------------------------------------------


def _count(of: Phrases) -> int:
    """Returns the number of writes in the worst finding about duplicate or refused writes."""
    return int(of.worst.numbers.get("writes", 1))


def _describe_loss(finding: ViolationRecord) -> str:
    """Describes an application's lost writes, and names who lost them only if that is proven for all of them."""
    name, share = finding.service, lost_writes.share(finding)
    if finding.causes == [APPLICATION]:
        return f"{name} lost {share}"
    if finding.causes == [ledger.CLUSTER]:
        return f"The cluster lost {share} of {name}"
    return f"{share} to {name} {'was' if finding.numbers.get('lost') == 1 else 'were'} lost"


def _loss_details(of: Phrases) -> str:
    """Returns sentences on the causes of the worst loss, and on the losses of the other applications."""
    return " ".join(f"{text}." for text in [_describe_causes(of.worst), *map(_describe_loss, of.violations[1:])])


LOST_WRITE = replace(
    lost_writes.BY_CLUSTER,
    title="writes that the application had acknowledged were lost",
    impact=lambda of: _describe_loss(of.worst),
    details=_loss_details,
    headline="",
    rank=8,
    causes=tuple(EVIDENCE),
)
DUPLICATE_WRITE = ViolationType(
    code="application-duplicate-write",
    shown_as="duplicated",
    severity="critical",
    title="the application stored a write twice",
    impact=lambda of: f"{of.worst.service} stored {plural(_count(of), 'write')} more than once",
    states_count=True,
    rank=9,
    extent=by_number("writes"),
)
REFUSED_WRITE_APPLIED = ViolationType(
    code="application-refused-write-applied",
    shown_as="refused but stored",
    levels=ALWAYS_WARNING,
    severity="high",
    title="the application stored a write that it had refused",
    impact=lambda of: f"{of.worst.service} stored {plural(_count(of), 'write')} that it had reported as failed",
    states_count=True,
    extent=by_number("writes"),
)

GUARANTEE = Guarantee(
    name="application-writes",
    statement="Every write that your application acknowledged is stored exactly once at the end of the run.",
    category="safety",
    check=check,
    rank=65,
    election=AMONG_SERVERS,
    violation_types=(LOST_WRITE, DUPLICATE_WRITE, REFUSED_WRITE_APPLIED),
    applies_to=lambda run: any(entry.lists for entry in applications_of(run).values()),
    presumed=True,
    is_about_cluster=False,
    per_group=False,
    accounts=lambda table: [application_ledger.account(table, name) for name in applications_of(table.run)],
    stat_labels={"acknowledged": "writes acknowledged by applications"},
)
