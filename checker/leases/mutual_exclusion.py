"""`mutual-exclusion`: no two candidates act at once (docs/judging.md, "mutual-exclusion").

Two leaderships overlap if each had surely begun before the other surely ended.  No error of dating can fake that:

    A    begun |=========================| lasted
    B                begun |==========================| lasted
    overlap                |<----------->|

An overlap that the excuses cover is a *limit* of leases, and any other is a violation.  Callbacks that say "I stopped"
play no part: in most bugs of this kind, none comes in time.

Two things look like an overlap and do not prove one, so they make the promise unknown:

*   One late act.  Its work may have been done in time, and only its line held up.  The same excuses apply to it.
*   Candidates that do not announce their leaderships, and seem to act together before any fault.  They may take turns.
"""

from __future__ import annotations

import statistics
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from onethrone.checker.history import Op
from onethrone.checker.leases.excuses import EXCUSES, Excuses, Judgment
from onethrone.checker.leases.findings import NEVER_MOVED, Findings
from onethrone.checker.leases.leaderships import Leadership, earliest
from onethrone.checker.leases.record import LeaseRecord
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.promises.interface import FromRecord, Promise, ViolationType, by_number
from onethrone.checker.results import Reason, Result, Violation, format_age, seconds
from onethrone.checker.run_facts import RunFacts
from onethrone.checker.schema import LeaseTerms
from onethrone.checker.wording import PromiseSummary

LINE_DELAY_NS = 200_000_000
"""Maximum time by which a line can be late on a host that reports no stall."""

TURNS_UNCLEAR = "turns-unclear"
HOW_TO_TAKE_TURNS = "print LEAD before each turn, once you hold the lock, and ACT at least three times in the turn"


@dataclass
class Overlap:
    """A time in which two candidates surely both acted, in nanoseconds of the run."""

    older: Leadership
    newer: Leadership
    since: int
    until: int

    @property
    def hosts(self) -> tuple[str, ...]:
        """The two candidates, sorted."""
        return tuple(sorted((self.older.host, self.newer.host)))

    @property
    def may_be_turns(self) -> bool:
        """Whether quick turns would look the same, since neither says when a leadership begins."""
        return not (self.older.announced or self.newer.announced)


def overlaps_of(leaderships: Sequence[Leadership], pace_ns: int) -> list[Overlap]:
    """Returns the overlaps by time.  One that continues another is joined to it, as when a token changes every second.

    Args:
        leaderships: In the order in which they had begun.
        pace_ns: The longest break within an overlap.
    """
    joined: list[Overlap] = []
    last: dict[tuple[str, ...], tuple[Overlap, Overlap]] = {}
    for part in sorted(_pairs(leaderships), key=lambda overlap: (overlap.since, overlap.until)):
        whole, previous = last.get(part.hosts, (None, part))
        shares_leadership = {part.older, part.newer} & {previous.older, previous.newer}
        if whole is not None and shares_leadership and part.since <= whole.until + pace_ns:
            whole.until = max(whole.until, part.until)
        else:
            whole = part
            joined.append(whole)
        last[part.hosts] = (whole, part)
    return joined


def _pairs(leaderships: Sequence[Leadership]) -> Iterator[Overlap]:
    lasting: list[Leadership] = []
    for newer in leaderships:
        lasting = [older for older in lasting if older.lasted > newer.begun]
        for older in lasting:
            if older.host != newer.host and older.begun < newer.lasted:
                yield Overlap(older, newer, newer.begun, max(newer.begun + 1, min(older.lasted, newer.lasted)))
        lasting.append(newer)


class _StalledOverlaps:
    """Chains the overlaps that short stalls excuse.  Stalls can break one long overlap into many such."""

    def __init__(self, lease: LeaseTerms) -> None:
        self._lease = lease
        self._last: dict[tuple[str, ...], tuple[int, int]] = {}
        """By hosts: when the present chain began, and when its last overlap ended, in ns."""

    def doubt(self, overlap: Overlap, judgment: Judgment) -> Reason | None:
        """Takes the next overlap that is excused.  Returns why it cannot count as a limit, if so."""
        if judgment.excuse != "stalled":
            return judgment.doubt
        lease = self._lease
        began, ended = self._last.get(overlap.hosts, (overlap.since, overlap.since))
        began = began if overlap.since - ended <= lease.duration_ns else overlap.since
        self._last[overlap.hosts] = (began, overlap.until)
        if overlap.until - began > lease.tolerance_ns + lease.duration_ns // 2:
            return Reason("starved", "many short stalls may have broken up one long overlap")
        return judgment.doubt


def judge(record: LeaseRecord, facts: RunFacts) -> Result:
    """Judges the promise, and leaves its limits in the record."""
    lease, leaderships = record.lease, record.leaderships
    excuses, findings = Excuses(record), Findings(PROMISE, record, facts)
    overlaps = overlaps_of(leaderships, lease.pace_ns)
    limits_ns, stalls = [], _StalledOverlaps(lease)
    suspects = [
        (overlap, excuses.judge(overlap.hosts, overlap.since, overlap.until))
        for overlap in overlaps
        if overlap.until - overlap.since > lease.tolerance_ns
    ]
    if turns := _doubt_about_turns(record, suspects):
        findings.doubt(turns)
        suspects = [(overlap, judgment) for overlap, judgment in suspects if not overlap.may_be_turns]
    for overlap, judgment in suspects:
        violation = _describe(overlap, judgment, findings)
        if overlap.may_be_turns and not (lease.probed or judgment.excuse or _was_disrupted(record, overlap)):
            violation.message += " (if they only take turns, print LEAD before each turn)"
        if lease.strict:
            findings.accuse(violation)
        elif judgment.excuse is None:
            findings.accuse(violation, judgment.doubt)
        elif findings.excuse(violation, stalls.doubt(overlap, judgment)):
            limits_ns.append(overlap.until - overlap.since)
    late_acts = () if findings.has_violations else _doubts_about_late_acts(record, excuses)
    for reason in () if turns else (*_doubts(leaderships), *late_acts):
        findings.doubt(reason)
    stats = {
        "acts": sum(1 + act.value.folded for leadership in leaderships for act in leadership.acts),
        "tenures": len(leaderships),
        "overlaps": len(overlaps),
        "longest_overlap_s": seconds(max((overlap.until - overlap.since for overlap in overlaps), default=0)),
        **({"limits": len(limits_ns), "longest_limit_s": seconds(max(limits_ns))} if limits_ns else {}),
    }
    if (pace_ns := _usual_window_ns(leaderships)) > lease.pace_ns:
        stats["slow_pace_s"] = seconds(pace_ns)
    record.limits, record.turns_unclear = findings.limits, turns is not None
    return findings.result(stats, "" if record.lead_moved else NEVER_MOVED)


def _was_disrupted(record: LeaseRecord, overlap: Overlap) -> bool:
    """Whether one of the two was cut off or down since the older began.  That is a likelier cause than turns."""
    spans = (span for host in overlap.hosts for effect in ("cut-off", "down") for span in record.spans(effect, host))
    return any(since <= overlap.since and until >= overlap.older.begun for since, until in spans)


def _doubt_about_turns(record: LeaseRecord, suspects: Sequence[tuple[Overlap, Judgment]]) -> Reason | None:
    """If candidates alternate before any fault and do not announce it, none of their overlaps proves anything."""
    if record.lease.probed:
        return None
    alternations = [
        (overlap.since, overlap.hosts)
        for overlap, judgment in suspects
        if overlap.may_be_turns and (judgment.excuse is None or record.lease.strict)
    ]
    alternations += [(one.begun, (one.host, one.unclear.host)) for one in record.leaderships if one.unclear]
    if not alternations or min(alternations)[0] >= record.first_step:
        return None
    hosts = tuple(sorted(min(alternations)[1]))
    message = (
        f"{join_with_and(hosts)} seemed to act together before any fault. Either they have no working lock, or they "
        f"take quick turns. If they take turns, {HOW_TO_TAKE_TURNS}"
    )
    return Reason(TURNS_UNCLEAR, message, hosts)


def _late_acts(leaderships: Sequence[Leadership]) -> Iterator[tuple[Op, Leadership]]:
    """Yields each last act of a leadership whose line came well after a rival had begun, with that rival.

    Earlier acts need no such check: the window of the next act proves as much as their lines do.
    """
    begins = [leadership.begun for leadership in leaderships]
    lasts = []
    for leadership in leaderships:
        act = leadership.acts[-1]
        if (printed := act.earliest - LINE_DELAY_NS) > earliest(act):
            lasts.append(act)
            first = bisect_left(begins, max(leadership.begun, earliest(act)))
            successors = leaderships[first : bisect_left(begins, printed)]
            yield from ((act, rival) for rival in successors if rival.host != leadership.host)
    lasts.sort(key=lambda act: act.earliest)
    lines = [act.earliest for act in lasts]
    for rival in leaderships:
        during = lasts[bisect_right(lines, rival.begun + LINE_DELAY_NS) : bisect_left(lines, rival.lasted)]
        yield from ((act, rival) for act in during if act.process != rival.host and act.latest < rival.lasted)


def _doubts_about_late_acts(record: LeaseRecord, excuses: Excuses) -> Iterator[Reason]:
    """Yields a reason for each late act that nothing explains.  The window of a probe is all that is known of it."""
    named: set[int] = set()
    for act, rival in () if record.lease.probed else _late_acts(record.leaderships):
        hosts = (str(act.process), rival.host)
        judgment = excuses.judge(hosts, max(rival.begun, earliest(act)), act.earliest - LINE_DELAY_NS)
        allowed = ("paused", "stalled") if record.lease.strict else EXCUSES
        if (judgment.excuse not in allowed or judgment.doubt) and act.index not in named:
            named.add(act.index)
            message = (
                f"{act.process} acted once more at {seconds(act.time)} s, "
                f"{format_age(seconds(act.time - rival.begun))} after {rival.host} had taken over, and no pause or "
                "stall explains that. It may have worked without the lease: check the lease right before each act"
            )
            yield Reason("late-act", message, hosts)


def _usual_window_ns(leaderships: Sequence[Leadership]) -> int:
    """How exactly acts are dated.  The first of a leadership does not count, since its window includes the wait."""
    windows_ns: list[int] = [act.value.window_ns for leadership in leaderships for act in leadership.acts[1:]]
    return statistics.median_low(windows_ns or [0])


def _describe(overlap: Overlap, judgment: Judgment, findings: Findings) -> Violation:
    older, newer, span = overlap.older, overlap.newer, (overlap.since, overlap.until)
    overlap_s, excused_s = seconds(overlap.until - overlap.since), seconds(judgment.covered_ns)
    message = (
        f"{older.host} (acting since {seconds(older.begun)} s) and {newer.host} (since {seconds(newer.begun)} s) "
        f"both acted {_describe_overlap(overlap_s)}"
    )
    if judgment.excuse is not None:
        message += f" after {EXCUSES[judgment.excuse]}"
    elif excused_s:
        message += f" (only {format_age(excused_s)} of that is excused)"
    acts = [older.acts[0], newer.acts[0], older.acts[-1]]
    violation = findings.describe(OVERLAP, message, acts, overlap.hosts, overlap.since, span)
    violation.leader, violation.excuse = newer.host, judgment.excuse
    violation.numbers = {"overlap_s": overlap_s, "excused_s": excused_s}
    return violation


def _doubts(leaderships: Sequence[Leadership]) -> Iterator[Reason]:
    for leadership in leaderships:
        if leadership.unclear is not None:
            host, rival = leadership.host, leadership.unclear.host
            message = (
                f"{host} acted again at {seconds(leadership.acts[0].time)} s, soon after {rival} had led, and may "
                "never have given up the lead; print LEAD or a token when a new leadership begins"
            )
            yield Reason("tenure-unclear", message, (host, rival))
    if leaderships and not any(leadership.lasted > leadership.begun for leadership in leaderships):
        yield Reason(
            "too-few-acts",
            "no leadership had enough acts for an overlap to show; "
            "print ACT at least three times in each, from its start to its end, and keep one token for all of them",
        )


# ---- the declaration -------------------------------------------------------------------------------------------------


def _describe_overlap(overlap_s: float) -> str:
    """Says how long two candidates both acted.  A single act of one of them has no length.

    >>> _describe_overlap(41.32), _describe_overlap(0.25), _describe_overlap(0)
    ('for 41.3 s', 'for 250 ms', 'for a moment')
    """
    return f"for {format_age(overlap_s)}" if overlap_s >= 0.001 else "for a moment"


def _held(summary: PromiseSummary) -> str:
    stats = summary.result.stats
    leaderships = plural(stats["tenures"], "leadership")
    if "limits" in stats:
        return f"{leaderships} overlapped only where no lease can prevent it"
    if stats["overlaps"]:
        return f"{leaderships} overlapped only within the tolerance"
    return f"no two candidates acted at once in {leaderships}"


def _describe_limits(summary: PromiseSummary) -> str:
    """Sentences on the overlaps that no lease could have prevented, with what to do about them; or nothing."""
    if not summary.limits:
        return ""
    longest = max(summary.limits, key=lambda limit: limit.numbers["overlap_s"])
    count, tokens = summary.result.stats["limits"], summary.results["fencing-tokens"]
    fenced = tokens.stats.get("fenced_acts") if tokens.valid is True else None
    advice = (
        f"Check the fencing token where the work lands: that would have refused {plural(fenced, 'late act')}."
        if fenced
        else "If that can do harm, fence: make the resource refuse work from an old leader."
    )
    return (
        f"A limit of leases: {join_with_and(longest.servers)} both acted "
        f"{_describe_overlap(longest.numbers['overlap_s'])} after {EXCUSES[longest.excuse or 'stalled']}"
        f"{f' (one of {count} such overlaps)' if count > 1 else ''}. {advice}"
    )


def _describe_slow_pace(summary: PromiseSummary) -> str:
    """A sentence on what the run could not see, if its acts were far apart; or nothing."""
    if summary.valid is False or not (pace_s := summary.result.stats.get("slow_pace_s")):
        return ""
    return f"Acts were {pace_s:.1f} s apart, so an overlap of up to {2 * pace_s:.1f} s could go unnoticed."


OVERLAP = ViolationType(
    code="overlap",
    severity="critical",
    title="two candidates acted at once",
    damage=lambda of: f"{of.worst_servers} both acted {_describe_overlap(of.worst.numbers.get('overlap_s', 0))}",
    rank=60,
    extent=by_number("overlap_s"),
)


PROMISE = Promise(
    name="mutual-exclusion",
    statement="No two candidates act at the same time.",
    category="safety",
    check=FromRecord(LeaseRecord, judge),
    violation_types=(OVERLAP,),
    rests_on_timing=True,
    stat_labels={
        "longest_overlap_s": "longest overlap",
        "slow_pace_s": "usual time between two acts",
        "limits": "overlaps that no lease can prevent",
        "longest_limit_s": "the longest of those",
    },
    condition="two candidates act",
    held=_held,
    unharmed=lambda summary: "" if summary.limits else "No two candidates acted at once.",
    remark=lambda summary: f"{_describe_limits(summary)} {_describe_slow_pace(summary)}".strip(),
)
