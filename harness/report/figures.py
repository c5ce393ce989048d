"""Picks the few labeled figures that a report shows under its headline.

    153 of 599            25.9 s                3.1 s                 4
    acknowledged writes   longest time with     longest time          failovers tested
    lost                  two primaries         without a primary

Every figure comes from the verdict and is never measured again, so it agrees with the headline and the terminal. Where
the page has a second number for nearly the same thing, the figure's note says how the two are related.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from operator import itemgetter

from onethrone.checker.model import ledger
from onethrone.checker.model.results import ViolationRecord, format_duration, span_of
from onethrone.checker.verdict import Verdict
from onethrone.checker.violations.impact import by_badness
from onethrone.harness.report.conclusion import kept_all_writes, own_writes
from onethrone.harness.report.violations import harm_of, is_missed_deadline, length_s, noun_of
from onethrone.harness.report.wording import KeyFigure, main_wordings


def key_figures(verdict: Verdict, *, is_outage_on_timeline: bool = True) -> list[KeyFigure]:
    """Returns the figures that apply to a run, with lost writes and split brain first.

    `is_outage_on_timeline` is False if the longest outage was in a group other than the one that the page opens with.
    """
    proven = proven_findings(verdict)
    figures: list[tuple[int, KeyFigure | None]] = [(40, _failovers(verdict))]
    if not verdict.subjects:
        figures += [
            *((10, figure) for figure in _lost_writes(verdict, proven)),
            (20, _two_leaders(verdict, proven)),
            (30, _without_leader(verdict, is_outage_on_timeline)),
            (30, _without_write(verdict)),
            (30, _routed_outage(verdict)),
        ]
    for wording in main_wordings(verdict):
        figures += wording.figures
    return [figure for _, figure in sorted(figures, key=itemgetter(0)) if figure is not None]


def proven_findings(verdict: Verdict) -> list[ViolationRecord]:
    """Returns the findings that a figure may measure, worst first, including those that do not affect the verdict."""
    return [*verdict.findings, *by_badness(one for one in verdict.noted if one.level != "unproven")]


def _loss_figure(
    verdict: Verdict, counts: ledger.WriteCounts, findings: Sequence[ViolationRecord], label: str
) -> KeyFigure:
    """Returns a figure such as "3 of 90" for one writer. It has a `level` only if one of the `findings` is its loss."""
    figure = KeyFigure(f"{counts.lost:,} of {counts.acknowledged:,}", label)
    losses = (one for one in findings if one.code == ledger.LOST_WRITE and verdict.writes_of(one) is counts)
    if counts.lost and (loss := next(losses, None)):
        span = max(loss.spans, key=lambda span: span[1] - span[0], default=span_of(loss))
        return figure._replace(note="accepted" if loss.level == "accepted" else "", span=span, level=loss.level)
    return figure


def _lost_writes(verdict: Verdict, findings: list[ViolationRecord]) -> Iterator[KeyFigure]:
    """Yields the writes that Onethrone's own clients lost."""
    for counts in verdict.writes:
        if counts.writer != ledger.OWN_CLIENTS:
            continue
        label = f"acknowledged {counts.noun}s lost"
        figure = _loss_figure(verdict, counts, findings, label)
        if figure.level:
            yield figure
        elif counts is own_writes(verdict) and kept_all_writes(verdict):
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
    value, label = format_duration(longest_s), f"longest time without a {verdict.leader_title}"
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
    if verdict.subjects:  # their planned failovers have a figure too
        label = f"unplanned {label}"
    return KeyFigure(f"{verdict.failovers:,}", label, link="elections" if verdict.failovers else "")
