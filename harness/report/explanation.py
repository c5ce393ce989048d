"""Builds "What happened": the evidence for a violation, a warning or an outage.

    n1's term decreased from 3 to 0.
    Roles before these events: n1 follows n2; n2 is the leader of term 3.
      26.252 s  n1 is killed (fault ends at 34.210 s).
      34.402 s  n1 starts.
      34.871 s  n1 reports term 0 after a restart, down from term 3.

An explanation is true by construction, because it only restates what other code has recorded or proved:

1.  The checker's own message, and its arithmetic for a deadline. Only that message may name a cause.
2.  Every event in the finding's window, in time order, and the ops of its proof (`harness.report.events`).
3.  How the server logs differ from the rest of the run.

Nothing here depends on the type of the finding, or on the features of the run.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from onethrone.checker.history import Op
from onethrone.checker.model.results import ViolationRecord
from onethrone.checker.verdict import Verdict
from onethrone.harness.report.events import grouping
from onethrone.harness.report.events.evidence import RunEvidence
from onethrone.harness.report.events.interface import RunEvent
from onethrone.harness.report.events.log_differences import LogDifference, log_differences
from onethrone.harness.report.events.sources import all_events, describe_op, plugin_sources, sources_of
from onethrone.harness.report.events.window import ExplainedPeriod, window_of
from onethrone.harness.report.formatting import sentence, timestamp, visible
from onethrone.harness.results.timeline.timeline import Timeline

NEAR_NS = 15_000_000_000
"""The timeline's opening view includes faults that took effect at most this long before the harm."""
MARGIN_MIN_NS = 100_000_000
"""The minimum margin on each side of the timeline's opening view."""
LISTED_MAX = 4
"""A line lists at most this many events. More are counted."""
LISTED_LENGTH_MAX = 170
"""Maximum length of a line that lists several events, in characters."""

_OP_NUMBER = re.compile(r" \(op \d+\)|; from op \d+|, in op \d+")
_ORDINARY_START = re.compile(r"(the|an?|no|none|in|with|after|every|term|epoch|timeline|writes|clients) ")
"""Any other first word of a message may be the name of a host, a system or a setting, and keeps its case."""


class ExplanationLine(NamedTuple):
    """One line of "What happened": an event, or a group of events."""

    time: int
    """When the first event happened, in nanoseconds since the run began."""
    text: str
    op: int | None = None
    """The index of the op that shows the event."""
    host: str | None = None
    """The server that the event is about."""
    fault: str | None = None
    """The ID of the fault that the line names."""
    parts: Sequence[ExplanationLine] = ()
    """For a group of events, a line for each of them."""
    is_count: bool = False
    """Whether `text` only counts the events, instead of listing them."""

    def __str__(self) -> str:
        return f"{timestamp(self.time):>10}  {self.text}"


class Explanation(NamedTuple):
    """The evidence for a finding or an outage. All text is safe to print."""

    why: str
    """The checker's message."""
    lines: list[ExplanationLine]
    """The events, in time order."""
    faults: list[str]
    """The IDs of the faults nearest to the harm, in time order. `shrink` tries them first."""
    servers: list[str]
    """The servers to inspect."""
    focus: tuple[int, int] | None
    """The period that shows the harm and nearby faults, in nanoseconds since the run began."""
    context: str = ""
    """What introduces the lines: the sum for a deadline, whether the cause is known, and the roles at the start."""
    logs: Sequence[LogDifference] = ()
    began: int | None = None
    """When the harm began, or the servers to inspect stopped working before it, in nanoseconds since the run began."""

    def __str__(self) -> str:
        """Returns the explanation as plain text."""
        return "\n".join(filter(None, [self.why, self.context, *map(str, self.lines), *map(str, self.logs)]))

    def in_full(self) -> Explanation:
        """Returns the explanation with a line for each event."""
        return self._replace(lines=[part for line in self.lines for part in line.parts or [line]])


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
    return None if worst is None else explain_violation(RunEvidence.of(ops, verdict.findings, is_shrunk), worst)


def explain_violation(evidence: RunEvidence, finding: ViolationRecord, is_brief: bool = False) -> Explanation:
    """Returns the explanation of a finding that `evidence` was built for, or of an `outage_record`.

    `is_brief` leaves out what is too slow for each of hundreds of findings: the logs, and the `parts` of lines.
    """
    timeline = evidence.timeline_of(finding)
    about = [event for source in sources_of(timeline) for event in source.about(evidence, finding)]
    window = window_of(evidence, finding, about)
    of_run = all_events(evidence, timeline)
    events = [
        one for one in of_run if one.time <= window.until and window.since <= (one.until or one.time) and one.text
    ]
    about += _proof_events(evidence, finding, [*events, *about], window)
    added = [event._replace(is_major=True) for event in about]
    events = grouping.merge_alike(sorted([*events, *added], key=lambda event: event.time))
    cited = set(finding.ops)
    proof = {*added, *(event for event in events if event.is_major and not cited.isdisjoint(event.ops))}
    groups = grouping.into_lines(events, proof, window.moments)
    lines = [_line(group, timeline, is_brief) for group in groups]
    near = [event for group in groups if len(group) <= LISTED_MAX for event in group if event.time >= window.near_since]
    roles = _roles_before(of_run, window.since)
    context = [
        finding.gap.describe() if finding.gap else "",
        _describe_cause(finding, events),
        roles and f"Roles before these events: {roles}.",
    ]
    return Explanation(
        _summary(finding),
        lines,
        [visible(event.fault) for event in near if event.fault],
        list(finding.servers),
        _focus(window.harm, lines, timeline.now),
        visible(" ".join(filter(None, context))),
        [] if is_brief else list(log_differences(evidence, finding, window)),
        min(window.moments),
    )


def _summary(finding: ViolationRecord) -> str:
    """Returns the checker's message as a sentence, without the numbers of the ops that the lines show."""
    message = _OP_NUMBER.sub("", finding.message).removesuffix(".")
    return sentence(message, ()) if _ORDINARY_START.match(message) else visible(f"{message}.")


def _proof_events(
    evidence: RunEvidence, finding: ViolationRecord, events: Sequence[RunEvent], window: ExplainedPeriod
) -> Iterator[RunEvent]:
    """Yields the ops of a finding's proof that none of the `events` stands for, and the passing of its deadline."""
    told = {index for event in events for index in event.ops}
    by_name: defaultdict[str, list[Op]] = defaultdict(list)
    for op in evidence.proof(finding):
        if window.since <= op.time <= window.until and _is_telling(op, finding, evidence.timeline):
            by_name[op.f].append(op)
    for ops in by_name.values():
        # A proof may cite hundreds of similar requests. The report links to all of them.
        answers = [op for op in ops if op.type != "invoke"] or ops
        for op in answers[:1] + answers[1:][-1:]:
            if op.index not in told:
                hosts = tuple(host for host in evidence.timeline.lanes if host in (op.process, op.server))
                yield RunEvent(op.time, describe_op(op, evidence.timeline), "cited op", hosts, (op.index,))
    if finding.gap and finding.since is not None:
        roles = _roles_before(all_events(evidence, evidence.timeline_of(finding)), finding.time)
        yield RunEvent(finding.time, f"the deadline passes. Last known roles: {roles or 'none'}", "missed deadline")


def _is_telling(op: Op, finding: ViolationRecord, timeline: Timeline) -> bool:
    """Returns False for a cited op that only marks a time, or that repeats what the faults and the roles say."""
    if op.process == "nemesis" or op.f == "phase":
        return False
    is_shutdown = op.f == "stopped" and op.time >= timeline.shutdown
    return finding.since is None or not (op.f == "state" or is_shutdown)


def _line(events: Sequence[RunEvent], timeline: Timeline, is_brief: bool) -> ExplanationLine:
    """Returns the line for one event, or the line that lists or counts several."""
    first = events[0]
    if len(events) == 1:
        text = _sentence(grouping.clause_of(first, timeline.transitions), timeline)
        host = first.hosts[0] if len(first.hosts) == 1 else None
        return ExplanationLine(
            first.time, text, next(iter(first.ops), None), host, first.fault and visible(first.fault)
        )
    parts = [] if is_brief and len(events) > LISTED_MAX else [_line([event], timeline, is_brief) for event in events]
    if len(events) <= LISTED_MAX:
        texts = [part.text for part in parts]
        for position, event in enumerate(events):
            if event.time - first.time > grouping.TOGETHER_NS:
                texts[position] = f"At {timestamp(event.time)}: {texts[position]}"
        if len(text := " ".join(texts)) <= LISTED_LENGTH_MAX:
            return ExplanationLine(first.time, text, parts=parts)
    return ExplanationLine(first.time, _sentence(grouping.count_events(events), timeline), parts=parts, is_count=True)


def _describe_cause(finding: ViolationRecord, events: Sequence[RunEvent]) -> str:
    """Returns a sentence that keeps the reader from taking the faults for the cause. "" if none is needed."""
    if not any(event.fault for event in events):
        return "No fault was active."
    if finding.explained_by or finding.setting or finding.advice or not finding.guarantee:
        return ""
    return "Root cause unknown."


def _roles_before(events: Sequence[RunEvent], time: int) -> str:
    """Lists the last known role of each server before `time`. Returns "" if none had a role yet."""
    roles = {host: event.role for event in events if event.role and event.time < time for host in event.hosts}
    hosts_by_role: defaultdict[str, list[str]] = defaultdict(list)
    for host, role in sorted(roles.items()):
        hosts_by_role[role].append(host)
    return "; ".join(grouping.with_subject(hosts, role) for role, hosts in hosts_by_role.items())


def _focus(harm: tuple[int, int], lines: list[ExplanationLine], end: int) -> tuple[int, int]:
    """Returns the period for the timeline to show: the harm, the faults just before it, and a margin.

    `end` is the end of the run.
    """
    since, until = harm
    since = min([since, *(line.time for line in lines if line.fault and line.time >= since - NEAR_NS)])
    margin = max(MARGIN_MIN_NS, (until - since) // 8)
    return max(0, since - margin), min(max(end, until), until + margin)


def _sentence(clause: str, timeline: Timeline) -> str:
    """Returns a clause as a printable sentence, in which names keep their case."""
    names = [name for source in plugin_sources(timeline) for name in source.names(timeline)]
    return sentence(clause, [*timeline.lanes, *names])
