"""Picks the few labeled figures that a report shows under its headline.

    153 of 599            25.9 s                3.1 s                 4
    acknowledged writes   longest time with     longest time          failovers tested
    lost                  two primaries         without a primary

Every figure comes from the verdict and is never measured again, so it agrees with the headline and the terminal. Where
the page has a second number for nearly the same thing, the figure's note says how the two are related.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from onethrone.checker.model import ledger
from onethrone.checker.model.results import ViolationRecord, format_duration
from onethrone.checker.verdict import Verdict
from onethrone.checker.violations.impact import by_badness
from onethrone.harness.report.conclusion import kept_all_writes, own_writes
from onethrone.harness.report.formatting import duration, visible
from onethrone.harness.report.violations import harm_of, is_missed_deadline, length_s, mark_of, noun_of, span_of
from onethrone.plugins.applications.checker import downtime_text
from onethrone.plugins.applications.checker.downtime import ApplicationSummary
from onethrone.plugins.applications.checker.verdict_part import summaries_of
from onethrone.plugins.leases.checker.run_part import THROUGH_LEASE


class KeyFigure(NamedTuple):
    """One number with its label."""

    value: str
    label: str
    note: str = ""
    link: str = ""
    """The HTML ID of the section that has the details, unless the figure has a `span`."""
    span: tuple[int, int] | None = None
    """The period that a click on the figure shows on the timeline, in nanoseconds."""
    level: str = ""
    """The level of the finding that the figure measures, or "" if it is only a statistic."""


def key_figures(verdict: Verdict, *, is_outage_on_timeline: bool = True) -> list[KeyFigure]:
    """Returns the figures that apply to a run, with the user's applications, lost writes and split brain first.

    `is_outage_on_timeline` is False if the longest outage was in a group other than the one that the page opens with.
    """
    proven = [*verdict.findings, *by_badness(one for one in verdict.noted if one.level != "unproven")]
    figures = [
        *_downtime(verdict, proven),
        *_lost_writes(verdict, proven),
        _duplicates(verdict, proven),
        _two_leaders(verdict, proven),
        _without_leader(verdict, is_outage_on_timeline),
        None if summaries_of(verdict) else _without_write(verdict),  # The downtime's note has the cluster's share.
        _routed_outage(verdict),
        _failovers(verdict),
    ]
    return [figure for figure in figures if figure is not None]


def _downtime(verdict: Verdict, findings: list[ViolationRecord]) -> Iterator[KeyFigure]:
    """Yields figures for the applications' downtime in the worst failover, and in a longer outage without a failover.

    If all applications worked without an outage, one figure says so. `findings` give each figure its level.
    """
    owners = {outage: application.name for application in summaries_of(verdict) for outage in application.outages}
    for outage in downtime_text.notable_outages(list(owners)):
        name, span = visible(owners[outage]), (outage.since, outage.until)
        label = f"downtime of {name} {'in the worst failover' if outage.is_failover else 'without a failover'}"
        cluster_ns, own_ns = downtime_text.shares_ns(outage)
        note = f"the cluster took {duration(cluster_ns)}" if cluster_ns else "the cluster kept serving"
        if not own_ns:  # the cluster's own outage may have gone on
            note = "the cluster was unavailable too"
        elif outage.failed_share < 1:
            note += f", then {outage.failed_share:.0%} of the requests failed"
        waits = (one for one in findings if one.application == owners[outage] and one.since is not None)
        level = next((one.level for one in waits if span[0] <= one.time <= span[1]), "")
        yield KeyFigure(downtime_text.length(outage), label, note, span=span, level=level)
    if summaries_of(verdict) and not owners and all(application.succeeded for application in summaries_of(verdict)):
        yield KeyFigure(downtime_text.NO_OUTAGE, f"downtime of {_name(summaries_of(verdict))}", link="applications")


def _duplicates(verdict: Verdict, findings: list[ViolationRecord]) -> KeyFigure | None:
    """Returns the figure for the applications' duplicated writes, or None if they were not counted."""
    if not (counted := _counted(verdict)):
        return None
    duplicated = sum(application.duplicated or 0 for application in counted)
    figure = KeyFigure(f"{duplicated:,}", f"writes to {_name(counted)} duplicated", link="applications")
    worst = next((finding for finding in findings if mark_of(finding) == "duplicated" and finding.spans), None)
    return figure._replace(span=worst.spans[0], level=worst.level) if worst else figure


def _counted(verdict: Verdict) -> list[ApplicationSummary]:
    """Returns the applications whose lost and duplicate writes were counted."""
    return [application for application in summaries_of(verdict) if application.lost is not None]


def _name(applications: Sequence[ApplicationSummary]) -> str:
    """Returns the name of a single application, or a phrase such as "3 applications"."""
    return visible(applications[0].name) if len(applications) == 1 else f"{len(applications)} applications"


def _lost_writes(verdict: Verdict, findings: list[ViolationRecord]) -> Iterator[KeyFigure]:
    """Yields a figure such as "3 of 90" for each writer in the ledger that lost writes, with the user's own first.

    A figure of 0 is shown for the user's writers, and for Onethrone's own clients if there are no others.
    """
    users = [counts for counts in verdict.writes if counts.writer != ledger.OWN_CLIENTS and not counts.unverified]
    own = [counts for counts in verdict.writes if counts.writer == ledger.OWN_CLIENTS]
    for counts in (*users, *own):
        figure = KeyFigure(f"{counts.lost:,} of {counts.acknowledged:,}", f"acknowledged {counts.noun}s lost")
        if counts in users:
            figure = figure._replace(label=f"writes to {visible(counts.writer)} lost", link="applications")
        elif summaries_of(verdict):
            figure = figure._replace(label=f"{counts.noun}s by {counts.writer} were lost")
        losses = (one for one in findings if one.code == ledger.LOST_WRITE and verdict.writes_of(one) is counts)
        if counts.lost and (loss := next(losses, None)):
            span = max(loss.spans, key=lambda span: span[1] - span[0], default=span_of(loss))
            yield figure._replace(note="accepted" if loss.level == "accepted" else "", span=span, level=loss.level)
        elif counts in users:
            yield figure
        elif counts is own_writes(verdict) and not users and kept_all_writes(verdict):
            yield figure._replace(link="clients")


def _two_leaders(verdict: Verdict, findings: list[ViolationRecord]) -> KeyFigure | None:
    """Returns the figure for how long the worst split brain lasted, or None if there was none."""
    splits = [finding for finding in findings if harm_of(finding) == "split" and length_s(finding)]
    if not splits:
        return None
    worst, notes = splits[0], []
    if len(worst.spans) > 1:
        notes.append(f"in total, over {len(worst.spans)} periods")
    if worst.level == "statistic":
        notes.append("harmless with fencing tokens")
    if worst.level == "accepted":
        notes.append("accepted")
    value, longest = format_duration(length_s(worst)), format_duration(max(map(length_s, splits)))
    if longest != value:
        notes.append(f"not counting a case of {longest}, which is not a {noun_of(worst)}")
    leaders = "primaries" if worst.code == "two-primaries" else "leaders"
    return KeyFigure(
        value, f"longest time with two {leaders}", "; ".join(notes), span=span_of(worst), level=worst.level
    )


def _without_leader(verdict: Verdict, is_on_timeline: bool) -> KeyFigure | None:
    """Returns the figure for the longest time without a leader, or None if there never was a leader.

    The figure links to that period if it `is_on_timeline`, and otherwise to the section on groups.
    """
    span, longest_s = verdict.without_leader, verdict.longest.leaderless_s
    if span is None or longest_s is None:
        return None
    leader = "leader" if verdict.election == THROUGH_LEASE else verdict.words.leader
    value, label = format_duration(longest_s), f"longest time without a {leader}"
    if not is_on_timeline:
        return KeyFigure(value, label, f"in any {verdict.words.group}", link="groups")
    note = _describe_part(verdict, span, value, ("convergence", "gray-failures"))
    return KeyFigure(value, label, note or "including during faults", span=span)


def _without_write(verdict: Verdict) -> KeyFigure | None:
    """Returns the longest time without an acknowledged write, or None if no client wrote."""
    span, longest_s = verdict.without_write, verdict.longest.without_write_s
    if span is None or longest_s is None:
        return None
    value = format_duration(longest_s)
    note = _describe_part(verdict, span, value, ("availability",))
    return KeyFigure(value, "longest time without an acknowledged write", note, span=span)


def _describe_part(verdict: Verdict, outage: tuple[int, int], length: str, guarantees: Collection[str]) -> str:
    """Returns a note such as "includes the 4.0 s of violation 1" if a missed deadline is only part of an outage, or "".

    Only findings of the given `guarantees` count. `length` is the outage's formatted length. The finding leaves out the
    time in which no recovery was possible.
    """
    for number, finding in enumerate(verdict.findings, 1):
        since, until = span_of(finding)
        overlaps = since < outage[1] and outage[0] < until
        if finding.guarantee in guarantees and is_missed_deadline(finding) and overlaps:
            part = format_duration(length_s(finding))
            is_part = until - since < outage[1] - outage[0] and part != length
            return f"includes the {part} of {noun_of(finding)} {number}" if is_part else ""
    return ""


def _routed_outage(verdict: Verdict) -> KeyFigure | None:
    """Returns the longest time in which writes through the proxy or the Sentinels failed, or None if none were sent."""
    if (wait_s := verdict.longest.routed_wait_s) is None:
        return None
    return KeyFigure(format_duration(wait_s), "longest write outage through the proxy or Sentinels", link="clients")


def _failovers(verdict: Verdict) -> KeyFigure | None:
    """Returns the number of failovers that were checked against a deadline, or None if the verdict lacks it."""
    if verdict.failovers is None:
        return None
    label = "failover tested" if verdict.failovers == 1 else "failovers tested"
    return KeyFigure(f"{verdict.failovers:,}", label, link="elections" if verdict.failovers else "")
