"""The `mutual-exclusion` guarantee: only one candidate works at a time (checker/rules.md, "mutual-exclusion").

Two leaderships overlap if each had certainly begun before the other certainly ended. No timestamp error can fake that:

    A    begun |=========================| lasted
    B                begun |==========================| lasted
    overlap                |<----------->|

A leadership can continue through a silence, so the reported length counts only the *spans* in which both candidates
worked. An overlap within the tolerance is only counted. An overlap that `plugins.leases.checker.allowances` explains is
a *limit* of leases, and a warning unless the run is `strict`. So is one after a pause, if the paused candidate has the
lower fencing token and the user did not set `grace_s`. Any other overlap is a violation. Both conclusions require that
no line of the two candidates is missing, because it could be a `lead`. Callbacks that report "I stopped" are not used,
because in most bugs of this kind they come too late.

An overlap after a pause, and one that a candidate's wall clock explains, have codes of their own. Their fixes differ,
and users who accept one of them still want to hear of the others.

These cases neither prove an overlap nor rule one out, so they make the guarantee inconclusive:

1.  A leader's last ACT line came after a rival had begun, and no fault explains it. Perhaps only the line was delayed.
2.  Candidates that do not announce their leaderships seem to work at the same time before any fault. They may be taking
    turns, so no overlap of such leaderships is checked.
3.  Overlaps that only short stalls explain follow each other within a lease, for more than half a lease in total. They
    may be one long overlap.
4.  A leadership is `unclear`, or most ACT lines belong to leaderships that did not certainly last for any length of
    time. Two such leaderships never overlap, even if both candidates work throughout.

If the history says who held the lock, `plugins.leases.checker.ownership` also checks each unit of work on its own. That
settles cases 2 and 4 if it shows every owner, and case 1 if the line was certainly with or without the lock.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Container, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import reduce
from operator import and_
from typing import NamedTuple

from onethrone.checker.facts.intervals import FOREVER, Intervals, Span
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.interface import Guarantee, ViolationType, by_number
from onethrone.checker.model.results import (
    Reason,
    Result,
    ViolationRecord,
    format_age,
    format_duration,
    seconds,
)
from onethrone.checker.model.wording import GuaranteeSummary
from onethrone.checker.text.plural import join_with_and, plural
from onethrone.checker.violations.findings import Findings
from onethrone.plugins.leases.checker import overlap_causes, ownership
from onethrone.plugins.leases.checker.allowances import (
    ALLOWANCES,
    LeaseAllowance,
    WaitingRival,
    allowance_for,
    pauses_before,
    uncertainty_reason,
    wall_clock_faults,
)
from onethrone.plugins.leases.checker.candidates import earliest, lease_of
from onethrone.plugins.leases.checker.leaderships import (
    LINE_DELAY_NS,
    CandidateLeadership,
    leaderships,
    usual_pace_ns,
    why_untested,
    working,
)
from onethrone.plugins.leases.checker.run_part import THROUGH_LEASE
from onethrone.plugins.leases.checker.store_failovers import StoreFailover, last_failover

BROKEN_UP = Reason("uncertain", "short stalls explain each overlap, but together they may be one long overlap")
TURNS_UNCLEAR = "turns-unclear"
WALL_CLOCK_ONLY = (
    "changed only the wall clock of a candidate, which Go's timers and Java's System.nanoTime ignore; "
    'to test drift, write a schedule with mode = "monotonic"'
)
HOW_TO_TAKE_TURNS = "print LEAD each time you acquire the lock, and print ACT at least three times while you hold it"


@dataclass
class Overlap:
    """A period in which two leaderships were certainly both in progress, in ns since the start of the run."""

    older: CandidateLeadership
    newer: CandidateLeadership
    since: int
    until: int

    @property
    def hosts(self) -> tuple[str, ...]:
        """The two candidates, sorted."""
        return tuple(sorted((self.older.host, self.newer.host)))

    @property
    def may_be_turns(self) -> bool:
        """Whether the candidates may just be taking turns quickly, because neither announces its leaderships."""
        return not (self.older.announced or self.newer.announced)


class _Suspect(NamedTuple):
    """An overlap that exceeds the tolerance, with its type, and whether faults explain it."""

    overlap: Overlap
    kind: ViolationType
    allowance: LeaseAllowance


@derived
def overlaps(table: Table) -> list[Overlap]:
    """Returns all overlaps by time. Consecutive overlaps of the same two hosts are merged, as when a token changes."""
    joined: list[Overlap] = []
    last: dict[tuple[str, ...], tuple[Overlap, Overlap]] = {}
    for part in sorted(_pairs(leaderships(table)), key=lambda overlap: (overlap.since, overlap.until)):
        whole, previous = last.get(part.hosts, (None, part))
        shares_leadership = {part.older, part.newer} & {previous.older, previous.newer}
        if whole is not None and shares_leadership and part.since <= whole.until + lease_of(table).pace_ns:
            whole.until = max(whole.until, part.until)
        else:
            whole = part
            joined.append(whole)
        last[part.hosts] = (whole, part)
    return joined


def _pairs(leaderships: Sequence[CandidateLeadership]) -> Iterator[Overlap]:
    """Yields an overlap for each pair of leaderships on different hosts that were certainly in progress together.

    `leaderships` must be sorted by when they began.
    """
    lasting: list[CandidateLeadership] = []
    for newer in leaderships:
        lasting = [older for older in lasting if older.lasted > newer.begun]
        for older in lasting:
            if older.host != newer.host and older.begun < newer.lasted:
                yield Overlap(older, newer, newer.begun, max(newer.begun + 1, min(older.lasted, newer.lasted)))
        lasting.append(newer)


def check(table: Table) -> Result:
    """Checks that no two candidates worked at once. An overlap that a fault explains is a warning."""
    lease, findings = lease_of(table), Findings(table, GUARANTEE.name, rests_on_timing=True)
    turns, limits = _uncertainty_about_turns(table), []
    reported: dict[str, list[Span]] = defaultdict(list)
    for suspect in _suspects(table):
        overlap, _, allowance = suspect
        if (turns and overlap.may_be_turns) or _is_one_unowned_line(table, suspect):
            continue
        for host in overlap.hosts:
            reported[host].append((overlap.since, overlap.until))
        finding = _describe(table, suspect, findings)
        is_certain = not (
            allowance.uncertainty or table.uncertainty(["absence"], overlap.hosts, overlap.since, overlap.until)
        )
        if not (allowance.explained_by and is_certain) or lease.strict:
            findings.append(finding, ("presence", "absence"), None if lease.strict else allowance.uncertainty)
            continue
        limits.append(finding)
        findings.append(finding, (), is_tolerated=True)
    has_only_limits = findings.count == len(limits)
    unowned = ownership.report(table, findings, {host: Intervals(spans) for host, spans in reported.items()})
    reasons = [turns] if turns else list(_uncertainties(leaderships(table)))
    if reasons and ownership.shows_every_turn(table):
        reasons = []
    if has_only_limits and not turns:
        reasons += _uncertainties_about_late_reports(table, limits, unowned)
    return findings.result(_stats(table, limits) | ownership.stats(table), reasons, why_untested(table))


def _is_one_unowned_line(table: Table, suspect: _Suspect) -> bool:
    """Returns True if an unexplained overlap is a single line without the lock, which `ownership` reports instead.

    Whether such a line is also an overlap only depends on how far back its window happens to reach.
    """
    first, *others = suspect.overlap.newer.work_reports
    is_plain = suspect.kind is OVERLAP and not suspect.allowance.explained_by
    is_momentary = not others and suspect.overlap.until - suspect.overlap.since == 1
    return is_plain and is_momentary and first.index in ownership.certainly_unowned(table)


def _stats(table: Table, limits: Sequence[ViolationRecord]) -> dict[str, float]:
    """Returns the counts of work reports, leaderships and overlaps, and the longest overlap, for `Result.stats`."""
    stats = {
        "work_reports": sum(1 + report.value.folded for report in table.ops("act")),
        "tenures": len(leaderships(table)),
        "overlaps": len(overlaps(table)),
        "longest_overlap_s": max((_length_s(_spans(table, overlap)) for overlap in overlaps(table)), default=0.0),
    }
    if limits:
        stats |= {"limits": len(limits), "longest_limit_s": max(limit.numbers["overlap_s"] for limit in limits)}
    if (pace_ns := usual_pace_ns(table)) > lease_of(table).pace_ns:
        stats["slow_pace_s"] = seconds(pace_ns)
    if count := wall_clock_faults(table):
        stats["wall_clock_faults"] = count
    return stats


@derived
def _suspects(table: Table) -> list[_Suspect]:
    """Returns each overlap that exceeds the tolerance, with whether faults explain it.

    If a chain of overlaps that only short stalls explain lasts for more than half a lease, the explanation is
    uncertain.
    """
    lease, suspects = lease_of(table), []
    chains: dict[tuple[str, ...], tuple[int, int]] = {}
    for overlap in overlaps(table):
        if overlap.until - overlap.since <= lease.tolerance_ns:
            continue
        allowance = allowance_for(table, overlap.hosts, overlap.since, overlap.until, _waiting_rival(table, overlap))
        if allowance.explained_by == "stalled":
            began, ended = chains.get(overlap.hosts, (-FOREVER, -FOREVER))
            if overlap.since - ended > lease.duration_ns:
                began = overlap.since
            chains[overlap.hosts] = (began, overlap.until)
            if overlap.until - began > lease.tolerance_ns + lease.duration_ns // 2:
                allowance = allowance._replace(uncertainty=allowance.uncertainty or BROKEN_UP)
        suspects.append(_classify(table, overlap, allowance))
    return suspects


def _classify(table: Table, overlap: Overlap, allowance: LeaseAllowance) -> _Suspect:
    """Gives an overlap its type, and allows it if fencing tokens protect against the pause that caused it."""
    waited = _waiting_rival(table, overlap)
    pauses = pauses_before(table, overlap.hosts, overlap.since, waited)
    if pauses and allowance.explained_by in (None, "paused", "stalled", "outlived"):
        fenced = [pause for pause in pauses if pause.host == _fenced_host(overlap)]
        is_allowed = allowance.explained_by and not allowance.uncertainty
        if fenced and not (is_allowed or lease_of(table).is_grace_set):
            uncertainty = None if any(pause.is_verified for pause in fenced) else uncertainty_reason(fenced)
            allowance = LeaseAllowance("paused", allowance.covered_ns, uncertainty)
        return _Suspect(overlap, AFTER_PAUSE, allowance)
    if not allowance.explained_by:
        by_wall = allowance_for(table, overlap.hosts, overlap.since, overlap.until, waited, trusts_wall_clocks=True)
        if by_wall.explained_by and not by_wall.uncertainty:
            return _Suspect(overlap, AFTER_CLOCK_STEP, allowance)
    return _Suspect(overlap, OVERLAP, allowance)


def _fenced_host(overlap: Overlap) -> str | None:
    """Returns the candidate with the lower fencing token, whose work a resource can reject, or None if neither is."""
    older, newer = overlap.older, overlap.newer
    if older.token is None or newer.token is None or older.token == newer.token:
        return None
    return older.host if older.token < newer.token else newer.host


def _waiting_rival(table: Table, overlap: Overlap) -> WaitingRival | None:
    """Returns when the newer leader of an overlap waited behind the older, or None if that is not certain.

    Before that, it may have won the lease and stalled, which would make it the stale one of the two.
    """
    lease, older, newer = lease_of(table), overlap.older, overlap.newer
    # The older may have lost and regained the lease unnoticed, if the real lease is shorter or we only probe.
    if lease.assumed or lease.probed or newer.resumed:
        return None
    return WaitingRival(newer.host, older.begun, newer.begun)


def _uncertainty_about_turns(table: Table) -> Reason | None:
    """Returns a reason if two candidates seemed to lead together before any fault, but may be taking turns.

    Returns None if that did not happen, or if work is observed by a probe.
    """
    lease, first_fault_at = lease_of(table), table.faults[0].since if table.faults else FOREVER
    alternations = [
        (overlap.since, overlap.hosts)
        for overlap, _, allowance in _suspects(table)
        if overlap.may_be_turns and (allowance.explained_by is None or lease.strict)
    ]
    alternations += [
        (leadership.begun, (leadership.host, leadership.unclear.host))
        for leadership in leaderships(table)
        if leadership.unclear
    ]
    if lease.probed or not alternations or min(alternations)[0] >= first_fault_at:
        return None
    hosts = tuple(sorted(min(alternations)[1]))
    message = (
        f"{join_with_and(hosts)} both seemed to be leader before any fault was injected. "
        "Either the lock does not work, or they "
        f"take turns quickly. If they take turns, {HOW_TO_TAKE_TURNS}"
    )
    return Reason(TURNS_UNCLEAR, message, hosts)


def _late_work_reports(leaderships: Sequence[CandidateLeadership]) -> Iterator[tuple[Op, CandidateLeadership]]:
    """Yields (work report, rival) for each leadership whose last line came well after a rival had begun.

    Earlier work reports need no such check, because the window of the next report proves as much as their lines do.
    """
    begins = [leadership.begun for leadership in leaderships]
    lasts = []
    for leadership in leaderships:
        report = leadership.work_reports[-1]
        if (printed := report.earliest - LINE_DELAY_NS) > earliest(report):
            lasts.append(report)
            first = bisect_left(begins, max(leadership.begun, earliest(report)))
            successors = leaderships[first : bisect_left(begins, printed)]
            yield from ((report, rival) for rival in successors if rival.host != leadership.host)
    lasts.sort(key=lambda report: report.earliest)
    lines = [report.earliest for report in lasts]
    for rival in leaderships:
        during = lasts[bisect_right(lines, rival.begun + LINE_DELAY_NS) : bisect_left(lines, rival.lasted)]
        yield from (
            (report, rival) for report in during if report.process != rival.host and report.latest < rival.lasted
        )


def _uncertainties_about_late_reports(
    table: Table, limits: Sequence[ViolationRecord], unowned: Container[int]
) -> Iterator[Reason]:
    """Yields a reason for each last ACT line that came after a rival took over, unless a fault explains it.

    A line that ends one of the `limits` after a pause adds nothing to that warning. Nor does one whose index is in
    `unowned`, which has a finding of its own.
    """
    if lease_of(table).probed:  # A probe's report has only a window, and no line that could be late.
        return
    named: set[int] = set()
    ends = {(host, limit.until) for limit in limits if limit.code == AFTER_PAUSE.code for host in limit.servers}
    firsts = {leadership.work_reports[0].index for leadership in leaderships(table) if not leadership.resumed}
    for report, rival in _late_work_reports(leaderships(table)):
        if report.index in unowned or ownership.is_by_owner(table, report):
            continue
        hosts = (str(report.process), rival.host)
        since, until = max(rival.begun, earliest(report)), report.earliest - LINE_DELAY_NS
        if until - since <= lease_of(table).tolerance_ns or (report.process, earliest(report)) in ends:
            continue
        allowance = allowance_for(table, hosts, since, until, is_last_line=True)
        allowed = ("paused", "stalled") if lease_of(table).strict else ALLOWANCES
        if (allowance.explained_by not in allowed or allowance.uncertainty) and report.index not in named:
            named.add(report.index)
            seen = (
                f"{report.process} printed {'a single' if report.index in firsts else 'one more'} ACT line "
                f"at {seconds(report.time)} s, "
                f"{format_age(seconds(report.time - rival.begun))} after {rival.host} had taken over"
            )
            if allowance.explained_by in allowed and allowance.uncertainty:
                yield Reason(allowance.uncertainty.code, f"{seen}, but {allowance.uncertainty.message}", hosts)
                continue
            advice = "It may have worked without the lease, so check the lease right before each unit of work"
            yield Reason("late-work-report", f"{seen}, and no pause or stall explains it. {advice}", hosts)


def _spans(table: Table, overlap: Overlap) -> list[Span]:
    """Returns the parts of an overlap in which both candidates worked. A single report gives a zero-length span."""
    since, until = overlap.since, overlap.until
    near = (working(table, host).within(since - LINE_DELAY_NS, until + LINE_DELAY_NS) for host in overlap.hosts)
    return [(min(max(a, since), until), max(min(b - 1, until), since)) for a, b in reduce(and_, near)]


def _length_s(spans: Sequence[Span]) -> float:
    """Returns the total length of spans given in ns, in seconds."""
    return seconds(sum(until - since for since, until in spans))


def _describe(table: Table, suspect: _Suspect, findings: Findings) -> ViolationRecord:
    """Builds the finding for an overlap, with its message and its explanation, without recording it."""
    overlap, kind, allowance = suspect
    older, newer = overlap.older, overlap.newer
    spans, allowance_s = _spans(table, overlap), seconds(allowance.covered_ns)
    # The recorded times, and not `begun`, so that they agree with the list of events.
    names = [f"{one.host} (leading since {seconds(one.work_reports[0].time)} s)" for one in (older, newer)]
    message = _describe_overlap(names, names[1], spans)
    ops = [older.work_reports[0].index, newer.work_reports[0].index, older.work_reports[-1].index]
    finding = findings.new(
        kind, message, ops, overlap.hosts, overlap.since, overlap_s=_length_s(spans), allowance_s=allowance_s
    )
    finding.since, finding.until, finding.spans = overlap.since, overlap.until, spans
    finding.leader, finding.explained_by = newer.host, allowance.explained_by
    overlap_causes.add_evidence(table, finding)
    if finding.explained_by and kind is not AFTER_CLOCK_STEP:
        finding.advice = overlap_causes.advice(finding)

    if cause := overlap_causes.cause(finding):
        finding.message += f" because {cause}"
    elif allowance_s:
        finding.message += ", which is longer than the faults explain"
    if failover := _store_failover_before(table, overlap):
        finding.message += f" ({failover})"
        finding.numbers["store_failover_s"] = seconds(failover.time)
    disrupted = table.when("isolated", "down", of=frozenset(overlap.hosts)).may.touches(older.begun, overlap.since)
    if overlap.may_be_turns and not (lease_of(table).probed or cause or disrupted):
        finding.message += " (if they are just taking turns, print LEAD before each turn)"
    return finding


def _store_failover_before(table: Table, overlap: Overlap) -> StoreFailover | None:
    """Returns the lock service's failover that led to an overlap, or None if there was none or it is not the cause."""
    failover = last_failover(table, overlap.since)
    if failover is None or failover.time < overlap.older.begun:
        return None
    is_recent = overlap.since - failover.time <= lease_of(table).failover_deadline_ns
    own_faults = table.when("isolated", "down", "paused", of=overlap.older.host).sure
    return failover if is_recent and not own_faults.touches(min(failover.time, overlap.since), overlap.since) else None


def _uncertainties(leaderships: Sequence[CandidateLeadership]) -> Iterator[Reason]:
    """Yields a reason for each unclear leadership, and one if there were too few ACT lines to detect an overlap."""
    for leadership in leaderships:
        if leadership.unclear is not None:
            host, rival = leadership.host, leadership.unclear.host
            message = (
                f"{host} resumed working at {seconds(leadership.work_reports[0].time)} s, "
                f"soon after {rival} had been leader, and may "
                "never have given up leadership; print LEAD or a token whenever a candidate becomes leader"
            )
            yield Reason("tenure-unclear", message, (host, rival))
    brief = [leadership for leadership in leaderships if leadership.lasted <= leadership.begun]
    if 2 * _count_act_lines(brief) > _count_act_lines(leaderships):
        yield Reason(
            "too-few-work-reports",
            "most leaderships had too few ACT lines to detect an overlap; print ACT at least three times from "
            "acquiring the lease to releasing it, always with the same token, and without WANT or LEAD in between",
        )


def _count_act_lines(leaderships: Sequence[CandidateLeadership]) -> int:
    """Counts the ACT lines of these leaderships, including those that were collapsed."""
    return sum(1 + report.value.folded for leadership in leaderships for report in leadership.work_reports)


# ---- the declaration -------------------------------------------------------------------------------------------------


def describe_spans(spans: Sequence[Span]) -> str:
    """Returns a phrase for how long two candidates both worked as leader, given the spans in ns.

    Only the time that is certain counts, so the recorded times of their first and last work are a little further apart.

    >>> describe_spans([(0, 250_000_000), (10**9, 10**9)]), describe_spans([(0, 10**9)] * 3)
    ('for at least 250 ms and again for a moment', 'for at least 3.0 s in total, over 3 periods')
    """

    def length(parts: Sequence[Span]) -> str:
        return f"for at least {format_duration(length_s)}" if (length_s := _length_s(parts)) else "for a moment"

    if len(spans) > 2:
        return f"{length(spans)} in total, over {len(spans)} periods"
    return " and again ".join(length([span]) for span in spans)


def _describe_overlap(names: Sequence[str], newer: str | None, spans: Sequence[Span]) -> str:
    """Says how long two named candidates were both leader, or, without spans, that the older resumed too late."""
    if spans:
        return f"{join_with_and(names)} were both leader {describe_spans(spans)}"
    older = next((name for name in names if name != newer), "a candidate")
    return f"{older} resumed working as leader after {newer} had taken over"


def _impact(overlap: ViolationRecord) -> str:
    """Returns the impact sentence for an overlap, without a period."""
    length_ns = round(overlap.numbers.get("overlap_s", 0) * 1e9)
    spans = overlap.spans
    if not spans and (length_ns or not overlap.leader):  # Results of older versions have a length but no spans.
        spans = [(0, length_ns)]
    return _describe_overlap(overlap.servers, overlap.leader, spans)


def _held(summary: GuaranteeSummary) -> str:
    """Returns the clause about this guarantee for the summary of a passed run."""
    stats = summary.result.stats
    leaderships = plural(stats["tenures"], "leadership period")
    if "limits" in stats:
        return f"{leaderships} overlapped only where a fault explains it"
    if stats["overlaps"]:
        return f"{leaderships} overlapped only within the tolerance"
    return f"no two candidates were leader at the same time ({leaderships})"


def _because(overlap: ViolationRecord) -> str:
    """Returns a clause such as " because a candidate was paused", or "" if the overlap has no known cause."""
    if cause := overlap_causes.cause(overlap):
        return f" because {cause}"
    return " after the lock service failed over" if "store_failover_s" in overlap.numbers else ""


def _describe_slow_pace(summary: GuaranteeSummary) -> str:
    """Returns a warning if ACT lines were so far apart that an overlap could be missed, or else ""."""
    if summary.valid is False or not (pace_s := summary.result.stats.get("slow_pace_s")):
        return ""
    return f"ACT lines were {pace_s:.1f} s apart, so an overlap of up to {2 * pace_s:.1f} s could go unnoticed."


def _remark(summary: GuaranteeSummary) -> str:
    """Returns the sentences about what the run could not have noticed."""
    clocks = f"Faults {WALL_CLOCK_ONLY}." if "wall_clock_faults" in summary.result.stats else ""
    why = ownership.why_unchecked(summary.result)
    owners = f"Work without the lock may have gone unnoticed: {why}." if why and summary.valid is not False else ""
    return " ".join(filter(None, (_describe_slow_pace(summary), clocks, owners)))


OVERLAP = ViolationType(
    code="overlap",
    shown_as="split",
    severity="critical",
    title="two candidates were leader at the same time",
    hint=(
        "Record the time before sending each renewal, and stop working when the last successful renewal is older than"
        " two thirds of the lease duration. Give renewals a timeout, and let a renewal fail if another replica holds "
        "the lease"
    ),
    impact=lambda phrases: _impact(phrases.worst) + _because(phrases.worst),
    rank=60,
    extent=by_number("overlap_s"),
)
AFTER_PAUSE = replace(
    OVERLAP,
    code=overlap_causes.AFTER_PAUSE,
    title="a leader resumed from a pause, and worked beside its successor",
    hint=(
        "Before each unit of work, check on a monotonic clock that the last successful renewal was sent less than a "
        "lease duration ago. If late work is harmless, pass --accept overlap-after-pause"
    ),
    rank=62,
)
AFTER_CLOCK_STEP = replace(
    OVERLAP,
    code=overlap_causes.AFTER_CLOCK_STEP,
    title="two candidates were leader at the same time after a wall clock was changed",
    hint="Measure the lease with a monotonic clock, because the wall clock can jump",
    rank=61,
)


GUARANTEE = Guarantee(
    name="mutual-exclusion",
    statement="No two candidates work as leader at the same time.",
    category="safety",
    check=check,
    rank=200,
    election=THROUGH_LEASE,
    violation_types=(OVERLAP, AFTER_CLOCK_STEP, AFTER_PAUSE, ownership.WORK_WITHOUT_LOCK, ownership.LOCK_NOT_RENEWED),
    stat_labels={
        "work_reports": "ACT lines",
        "tenures": "leadership periods",
        "overlaps": "overlaps between two leaders",
        "longest_overlap_s": "longest overlap, including any that is allowed",
        "slow_pace_s": "typical time between ACT lines",
        "limits": "overlaps that a fault explains",
        "longest_limit_s": "longest overlap that a fault explains",
        "wall_clock_faults": "clock faults that changed only a candidate's wall clock",
        "lock_keys": "keys of the lock service that may be the lock",
        "lock_grants": "times that the lock was granted",
    },
    condition="two leaders at once",
    held=_held,
    unharmed=lambda summary: "" if summary.result.findings else "No two candidates were leader at the same time.",
    remark=_remark,
)
