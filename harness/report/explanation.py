"""Builds the "What happened" explanation of a violation or a warning: a summary and at most seven events.

    n1 took over, and some writes acknowledged while n2 was the leader were lost.
      26.252 s  n1 is killed. It is restarted at 34.210 s.
      26.376 s  n2, the leader, acknowledges a write that is later lost. The last such write is at 28.101 s.
      28.239 s  n1, n2 and n3 are killed. They are restarted at 29.730 s.
      38.771 s  n1 becomes the leader of term 3.
      63.732 s  The final read on n1 is missing 35 writes.

`harness.report.causes` finds the events. An explanation follows these rules:

1.  It says only what the history and the server logs show.
2.  Its lines are in true time order: a fault is listed when it took effect, not when it was verified.
3.  If there is room, it includes the test's last note before the violation.
4.  It names any membership change that was pending when the harm was done.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from onethrone.checker import downtime_text
from onethrone.checker.downtime import ApplicationSummary
from onethrone.checker.history import Op
from onethrone.checker.results import DNS_FAULT, ViolationRecord
from onethrone.checker.verdict import Verdict
from onethrone.harness.report.causes import (
    applications,
    circumstances,
    failovers,
    leases,
    pods,
    servers,
    services,
    waits,
    writes,
)
from onethrone.harness.report.causes.lines import LINES_MAX, Diagnosis, ExplanationLine
from onethrone.harness.report.causes.record import Group, RunEvidence
from onethrone.harness.report.formatting import sentence, timestamp, visible
from onethrone.harness.report.narrative import describe_note
from onethrone.harness.timeline.membership import MembershipHistory
from onethrone.nemesis.formatting import join_names

NEAR_NS = 15_000_000_000
"""The timeline's opening view includes faults that took effect at most this long before the harm."""
MARGIN_MIN_NS = 100_000_000
"""The minimum margin on each side of the timeline's opening view."""

DIAGNOSERS: dict[str, Callable[[Group, ViolationRecord, list[Op]], Diagnosis | None]] = {
    **dict.fromkeys(["two-leaders", "epoch-reused"], servers.second_leader),
    "two-primaries": servers.two_primaries,
    **dict.fromkeys(["leader-behind", "no-quorum", "no-evidence"], servers.wrong_leader),
    **dict.fromkeys(["epoch-decreased", "double-vote", "vote-forgotten"], servers.contradiction),
    **dict.fromkeys(["epoch-not-stored", "vote-not-stored"], servers.contradiction),
    "epoch-not-accepted": servers.epoch_not_accepted,
    **dict.fromkeys(["crash", "cannot-start"], servers.crash),
    "probe-kill": pods.probe_kill,
    "pod-stuck": pods.stuck,
    "restart-loop": servers.restart_loop,
    "service-unhealthy": services.unhealthy,
    "service-stayed-down": services.stayed_down,
    "lost-write": writes.lost_write,
    "duplicate-write": writes.duplicate,
    **dict.fromkeys(["aborted-read", "garbage-read"], writes.wrong_read),
    "stale-read": writes.stale_read,
    **dict.fromkeys(writes.LIST_ANOMALIES, writes.list_anomaly),
    **dict.fromkeys(["no-leader", "gray-outage"], waits.no_leader),
    "not-following": waits.not_following,
    "stale-leader": waits.stale_leader,
    "not-serving": waits.not_serving,
    "not-forwarding": waits.not_forwarding,
    **dict.fromkeys(["did-not-reconnect", "slow-reconnect", "application-downtime"], applications.long_outage),
    **dict.fromkeys(["application-exited", "application-restarted"], applications.exited),
    **dict.fromkeys(["did-not-rejoin", "not-rewound"], waits.did_not_rejoin),
    "writes-rejected": waits.writes_rejected,
    "failover-undone": failovers.unprovoked_failover,
    "unprovoked-failover": failovers.unprovoked_failover,
    "failsafe-demotion": failovers.failsafe_demotion,
    **dict.fromkeys(["ineligible-promoted", "stale-promotion"], failovers.wrong_promotion),
    "unreplicated-write": failovers.unreplicated_write,
    "two-promotions": failovers.two_promotions,
    "not-caught-up": waits.not_caught_up,
    **dict.fromkeys(["application-lost-write", "application-write-lost-by-cluster"], applications.lost_write),
    "application-duplicate-write": applications.duplicate_write,
    "application-refused-write-applied": applications.refused_write,
    "overlap": leases.overlap,
    "failover-timeout": leases.failover_timeout,
    "token-reused": leases.bad_token,
    "token-decreased": leases.bad_token,
    "worked-after-expiry": leases.worked_after_expiry,
}
"""The function that diagnoses each code of a finding. It returns None if the proof has an unexpected form."""


class Explanation(NamedTuple):
    """Why and how a guarantee was violated, or a leader changed. The summary and lines are safe to print."""

    why: str
    lines: list[ExplanationLine]
    """The events, in time order."""
    faults: list[str]
    """The IDs of the faults that the lines name, the likeliest cause first."""
    servers: list[str]
    """The servers to inspect."""
    focus: tuple[int, int] | None
    """The period that shows the harm and nearby faults, in nanoseconds since the run began."""

    def __str__(self) -> str:
        """Returns the explanation as plain text: the summary, and then one line per event."""
        return "\n".join([self.why, *map(_plain, self.lines)])


NO_EXPLANATION = Explanation("", [], [], [], None)
"""The empty explanation, for a run in which there is nothing to explain."""


def explanation_of(
    ops: Iterable[Op], verdict: Verdict, guarantee: str | None = None, is_shrunk: bool = False
) -> Explanation | None:
    """Returns the explanation of the worst violation, or else of the worst warning. None if there is neither.

    Args:
        ops: The whole history, which may be in file order.
        verdict: The verdict on that history.
        guarantee: If given, only the findings of this guarantee count.
        is_shrunk: True if `shrink` produced the run, in which case all of its faults are relevant.

    Raises:
        HistoryError: `ops` reads from a file that cannot be read.
    """
    worst = next((finding for finding in verdict.findings if guarantee in (None, finding.guarantee)), None)
    return None if worst is None else explain_violation(RunEvidence.of(ops, [worst], is_shrunk), worst)


def explain_violation(record: RunEvidence, violation: ViolationRecord) -> Explanation:
    """Returns the explanation of a finding of any level, which must be one that `record` was built for."""
    group, proof, reasoning = record.group_of(violation), record.proof(violation), DIAGNOSERS.get(violation.code)
    if violation.explained_by == DNS_FAULT:
        reasoning = waits.dns_outage
    if "killed_by_probe" in violation.numbers:
        reasoning = pods.probe_kill
    cause = reasoning(group, violation, proof) if reasoning and proof else None
    if cause is None:
        cause = servers.generic_diagnosis(group, violation, proof)
    cause = failovers.with_own_replica(cause, group)
    cause = _with_change(cause, record.timeline.membership_history)
    if violation.group and not group.has_one_leader:
        cause = cause._replace(
            why=f"In {group.words.group} {violation.group} on {join_names(group.voters)}: {cause.why}"
        )
    if cause.scope:
        cause = circumstances.add_circumstances(cause, cause.scope, group, violation)
    elif record.is_shrunk:
        cause = leases.with_every_fault(cause, record.timeline)
    cause = pods.with_pod_events(cause, group, violation)
    notes = [note for note in record.timeline.notes if note.time <= violation.time]
    lines = [*cause.lines, *(ExplanationLine(note.time, describe_note(note.text), note.op) for note in notes[-1:])]
    return explanation_from(cause._replace(lines=lines, servers=cause.servers or violation.servers), record)


def explain_downtime(record: RunEvidence, summaries: Sequence[ApplicationSummary]) -> Explanation | None:
    """Returns the explanation of the worst failover of any application, or else of its longest outage, or None."""
    owners = {outage: application.name for application in summaries for outage in application.outages}
    if not owners:
        return None
    worst = downtime_text.notable_outages(list(owners))[0]
    # The faults are picked as they would be if this outage were a finding.
    finding = ViolationRecord("", "", [], [], [], worst.until, worst.since, worst.until, application=owners[worst])
    group = record.group_of(finding)
    cause = applications.outage(group, owners[worst], worst)
    assert cause.scope is not None
    return explanation_from(circumstances.add_circumstances(cause, cause.scope, group, finding), record)


def explanation_from(cause: Diagnosis, record: RunEvidence) -> Explanation:
    """Turns a diagnosis into an explanation: keeps its most important lines, and sorts and escapes them."""
    lines = _most_important(cause.lines)
    faults = list(dict.fromkeys([*cause.faults, *(line.fault for line in lines if line.fault is not None)]))
    lines.sort(key=lambda line: (line.time, line.fault is None))
    return Explanation(
        cause.why and sentence(cause.why, _names(record)),
        [_printable(line, record) for line in lines],
        faults,
        list(cause.servers),
        _focus(cause.moment, lines, record.timeline.now),
    )


def _with_change(cause: Diagnosis, membership_history: MembershipHistory) -> Diagnosis:
    """Returns the diagnosis with a sentence added if a membership change was pending during the harm."""
    undecided = [change for change in membership_history.changes.values() if change.is_undecided(*cause.moment)]
    if not undecided:
        return cause
    return cause._replace(why=f"{cause.why}. At the time, {undecided[-1].noun} was still pending")


def _most_important(candidates: Iterable[ExplanationLine | None]) -> list[ExplanationLine]:
    """Returns the first `LINES_MAX` lines, skipping None and duplicates of the same event."""
    lines: dict[tuple[int, str], ExplanationLine] = {}
    for line in filter(None, candidates):
        if len(lines) < LINES_MAX:
            lines.setdefault((line.time, line.fault or line.text), line)
    return list(lines.values())


def _focus(moment: tuple[int, int], lines: list[ExplanationLine], end: int) -> tuple[int, int]:
    """Returns the period for the timeline to show: the harm (`moment`), the faults just before it, and a margin.

    `end` is the end of the run.
    """
    since, until = moment
    since = min([since, *(line.time for line in lines if line.fault and line.time >= since - NEAR_NS)])
    margin = max(MARGIN_MIN_NS, (until - since) // 8)
    return max(0, since - margin), min(max(end, until), until + margin)


def _printable(line: ExplanationLine, record: RunEvidence) -> ExplanationLine:
    """Returns the line with its text as a full sentence, and with control characters escaped."""
    return line._replace(text=sentence(line.text, _names(record)), fault=line.fault and visible(line.fault))


def _names(record: RunEvidence) -> list[str]:
    """Returns the names that keep their case at the start of a sentence: those of hosts and applications."""
    timeline = record.timeline
    if timeline.run is None:
        return list(timeline.lanes)
    return [*timeline.lanes, *timeline.run.applications]


def _plain(line: ExplanationLine) -> str:
    """Formats the line as plain text, after its timestamp."""
    return f"{timestamp(line.time):>10}  {line.text}{' (inferred)' if line.inferred else ''}"
