"""The report's section on the elections of one group, and the story of its most notable election.

The section has a row for each change of leader, the long stretches without one, and, if there are enough elections, the
distribution of their lengths by cause.  Lengths are binned by their logarithm, so that 200 ms and 20 s fit together.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import islice
from statistics import median
from typing import NamedTuple

from onethrone.checker.plural import plural
from onethrone.checker.promises.convergence import bound_ns
from onethrone.checker.results import Violation
from onethrone.checker.schema import RunOp
from onethrone.checker.time_account import TimeAccount
from onethrone.checker.vocabulary import Vocabulary
from onethrone.harness.common.timeline import InjectedFault, Leadership, Timeline, shared_epochs
from onethrone.harness.report.election_text import (
    Quote,
    cause_label,
    describe_activities,
    describe_fall,
    leader_name,
    quote_of,
    quote_reason,
)
from onethrone.harness.report.elections import NO_EPOCH, Election, Fall, elections_of
from onethrone.harness.report.faults import cut_off, fault_name, fault_noun
from onethrone.harness.report.formatting import duration, truncate, visible
from onethrone.harness.report.logs import ServerLogs
from onethrone.harness.report.outages import Activity, Stretches

ROWS_MAX = 100
"""Maximum number of elections in the table."""
LONG_NS = 3_000_000_000
"""A stretch without a leader is long if it lasts this long, or as long as the system's bound."""
CHART_MIN = 10
"""Minimum number of elections for a chart."""
MEDIAN_MIN = 3
P90_MIN = 20
"""Minimum numbers of elections for a median, and for a 90th percentile."""
BINS = 60
STORY_QUOTE_MAX = 140


class StoryLine(NamedTuple):
    """One line of a story."""

    time: int
    text: str
    op: int | None
    fault: str | None
    inferred: bool


class ElectionRow(NamedTuple):
    """An election, with its texts.  They have no control characters."""

    election: Election
    why: str
    """Why the old leader fell; empty for the first election."""
    quote: Quote | None
    fault: str
    """The id of the fault that `why` names."""
    winner: str
    epoch: int | None
    voters: list[str]
    """Who voted for the winner, if it says so."""
    shared: bool
    """Whether another server led the winner's epoch, too."""
    no_majority_ns: int
    """For how long of it there was no healthy majority, if that is worth mentioning."""


class ServerAccount(NamedTuple):
    """What one server did in a stretch."""

    text: str
    quote: Quote | None
    """Its most frequent reason for giving up on a leader."""


class Stretch(NamedTuple):
    """A long time without a leader, or one in which `convergence` broke."""

    since: int
    until: int
    violation: int | None
    """Its number in the report."""
    servers: list[ServerAccount]


class Bar(NamedTuple):
    """In percent of the chart's width and height."""

    at: float
    height: float


class Spread(NamedTuple):
    """The times without a leader after falls of one cause.  A figure is None if there are too few for it."""

    label: str
    elections: int
    min_ns: int
    median_ns: int | None
    p90_ns: int | None
    max_ns: int
    bars: list[Bar]


class Chart(NamedTuple):
    """Histograms over one axis."""

    rows: list[Spread]
    ticks: list[tuple[int, float]]
    """Nanoseconds, and where they are in percent."""
    bar_width: float = 86 / BINS


class ElectionView(NamedTuple):
    """Everything that a report says about the elections of one group."""

    rows: list[ElectionRow]
    """If there are too many: those of shared epochs, the one of the story, and then the longest."""
    elections: int
    causes: list[tuple[str, int]]
    """How often leaders fell for each cause, the most frequent first."""
    stretches: list[Stretch]
    chart: Chart | None
    story: list[StoryLine]
    """At most five lines about the most notable election; none if no leader fell."""
    focus: tuple[int, int] | None
    """The span of that story."""


def election_view(
    timeline: Timeline,
    account: TimeAccount,
    logs: ServerLogs,
    violations: Sequence[Violation] = (),
    rows_max: int = ROWS_MAX,
) -> ElectionView:
    """The view of the timeline's group.

    Args:
        timeline: The timeline of a whole run.
        account: That group's closed account of time, with `record` set.
        logs: Where the quotes come from.
        violations: All violations of the run, in the order of their numbers.
        rows_max: Maximum number of rows.  A tenth as many stretches are explained.
    """
    words, elections, stretches = timeline.words, elections_of(timeline, account), Stretches(timeline)
    shared = shared_epochs(timeline.leaderships_of(timeline.group))
    notable = _most_notable(elections, bound_ns(account.cluster.run))

    def importance(election: Election) -> tuple[bool, bool, int]:
        is_shared = election.winner is not None and election.winner.epoch in shared
        return notable is not None and election.fall is notable.fall, is_shared, election.leaderless_ns

    shown = {id(election) for election in sorted(elections, key=importance, reverse=True)[:rows_max]}
    story = sorted(_story(notable, stretches, logs, words), key=lambda line: line.time) if notable else []
    return ElectionView(
        [_row(election, shared, logs, account.cluster.run) for election in elections if id(election) in shown],
        len(elections),
        Counter(cause_label(election.fall.cause, words) for election in elections if election.fall).most_common(),
        [
            Stretch(since, until, number, _server_accounts(stretches, since, until, logs, words))
            for since, until, number in _long_stretches(account, violations, timeline.group, math.ceil(rows_max / 10))
        ],
        _chart(elections, words),
        story,
        (story[0].time, max(story[-1].time, notable.until)) if notable else None,
    )


def _row(election: Election, shared: set[int], logs: ServerLogs, run: RunOp) -> ElectionRow:
    fall, winner, words = election.fall, election.winner, run.words
    return ElectionRow(
        election,
        describe_fall(fall, words) if fall else "",
        quote_of(fall, logs) if fall else None,
        visible(fall.fault.id) if fall and fall.fault else "",
        visible(winner.host) if winner else "",
        winner.epoch if winner and winner.epoch != NO_EPOCH else None,
        [visible(host) for host, server in run.ensemble.items() if winner and str(server.sid) in winner.votes],
        winner is not None and winner.epoch in shared,
        _no_majority_ns(election),
    )


def _no_majority_ns(election: Election) -> int:
    """The time until a healthy majority existed; 0 if that is no longer than it takes to verify a fault."""
    ns = (election.majority_since or election.since) - election.since
    return ns if ns > max(election.leaderless_ns / 10, 100e6) else 0


# ---- stretches without a leader ------------------------------------------------------------------------------------


def _long_stretches(
    account: TimeAccount, violations: Sequence[Violation], group: str | None, count_max: int
) -> list[tuple[int, int, int | None]]:
    """Since and until when each lasted, and the number of its violation."""
    broken = [
        (violation.since, violation.until, number)
        for number, violation in enumerate(violations, 1)
        if violation.promise == "convergence" and violation.group == group
        if violation.since is not None and violation.until is not None
    ][:count_max]
    long_ns = min(LONG_NS, bound_ns(account.cluster.run))
    longest = sorted(account.outages, key=lambda outage: outage[0] - outage[1])[:count_max]
    others = [
        (since, until, None)
        for since, until in longest
        if until - since >= long_ns and not any(a - long_ns < since and until < b + long_ns for a, b, _ in broken)
    ]
    return sorted([*broken, *others], key=lambda stretch: stretch[:2])


def _server_accounts(
    stretches: Stretches, since: int, until: int, logs: ServerLogs, words: Vocabulary
) -> list[ServerAccount]:
    accounts = []
    for host in stretches.voters:
        text, quote = describe_activities(host, stretches.activities(host, since, until), words), None
        give_ups = stretches.give_ups(host, since, until)
        if len(give_ups) > 1:
            text += f" It went back to being {words.looking} {plural(len(give_ups), 'time')}."
        if give_ups:
            reasons = Counter(report.reason for report in give_ups)
            quote = quote_reason(max(give_ups, key=lambda report: reasons[report.reason]), logs)
        accounts.append(ServerAccount(text, quote))
    return accounts


# ---- the story -----------------------------------------------------------------------------------------------------


def _most_notable(elections: Sequence[Election], long_ns: int) -> Election | None:
    """One that took longer than the bound; or else a leader that a returning server deposed; or else the longest."""

    def rank(election: Election) -> tuple[bool, bool, int]:
        return election.leaderless_ns > long_ns, _returned(election.fall) is not None, election.leaderless_ns

    whole: list[Election] = []
    for election in elections:
        if whole and not whole[-1].served:  # one time without a leader, however many winners fell in it
            before = whole.pop()
            whole.append(election._replace(fall=before.fall, since=before.since, noticed=before.noticed))
        else:
            whole.append(election)
    return max((election for election in whole if election.fall), key=rank, default=None)


def _returned(fall: Fall | None) -> int | None:
    """If a server deposed the leader after a fault had ended, when that was."""
    return min(fall.fault.until or fall.time, fall.time) if fall and fall.fault and fall.returned else None


def _story(election: Election, stretches: Stretches, logs: ServerLogs, words: Vocabulary) -> Iterator[StoryLine]:
    fall = election.fall
    assert fall is not None
    fault, returned = fall.fault, _returned(fall)
    if fault and fall.is_suspect:
        yield _line(fault.since, _beginning(fault), fault.op, fault)
    if fault and returned is not None:
        host = fall.servers[0]
        if activities := stretches.activities(host, fault.since, returned):
            yield _activity_line(max(activities, key=lambda a: a.duration_ns), fault.since, words)
        yield _line(returned, f"{_sentence(fault_noun(fault))} {fault.id} ended, and {host} was back.", None, fault)
    text, quote = describe_fall(fall, words, leader_name(fall.leadership, words)), quote_of(fall, logs)
    if quote and quote.host == fall.leadership.host and fall.is_suspect:
        text += f' It logged: "{truncate(quote.text, STORY_QUOTE_MAX)}"'
    yield _line(fall.time, text, fall.report.op if fall.report else None, fault, fall.inferred)
    if returned is None:
        yield from islice(_wait(election, stretches, words), 2 if fault and fall.is_suspect else 3)
    yield _outcome(election.winner, election, words)


def _beginning(fault: InjectedFault) -> str:
    if sides := cut_off(fault):
        return f"{_sentence(fault_noun(fault))} {fault.id} began: {sides}."
    return f"{_sentence(fault_name(fault))} began ({fault.id})."


def _wait(election: Election, stretches: Stretches, words: Vocabulary) -> Iterator[StoryLine]:
    """Where the time went, the most telling first."""
    noticed, since = election.noticed, election.since + (election.detection_ns or 0)
    if noticed and election.detection_ns:
        text = f"{noticed.host} was the first to notice, after {duration(election.detection_ns)}."
        yield _line(noticed.time, text, noticed.op)
    if election.majority_since is not None and _no_majority_ns(election):
        text = f"A healthy majority existed again, {duration(_no_majority_ns(election))} after the fall."
        yield _line(election.majority_since, text)
        since = max(since, election.majority_since)
    hosts = [election.winner.host] if election.winner else stretches.voters
    activities = [activity for host in hosts for activity in stretches.activities(host, since, election.until)]
    longest = max(activities, key=lambda activity: activity.duration_ns, default=None)
    if longest and 10 * longest.duration_ns > election.leaderless_ns:
        yield _activity_line(longest, since, words)


def _activity_line(activity: Activity, since: int, words: Vocabulary) -> StoryLine:
    state = activity.state
    text = describe_activities(state.host, [activity], words)
    return _line(max(since, state.time), text, state.op, inferred=bool(activity.backoff_ns))


def _outcome(winner: Leadership | None, election: Election, words: Vocabulary) -> StoryLine:
    without = f"{duration(election.leaderless_ns)} without a {words.leader}"
    if winner is None:
        return _line(election.until, f"The run ended after {without}.")
    epoch = "" if winner.epoch == NO_EPOCH else f" of {words.epoch} {winner.epoch}"
    outcome = f"after {without}" if election.served else "but fell before a quorum followed it"
    return _line(election.until, f"{winner.host} became the {words.leader}{epoch}, {outcome}.", winner.op)


def _line(
    time: int, text: str, op: int | None = None, fault: InjectedFault | None = None, inferred: bool = False
) -> StoryLine:
    return StoryLine(time, visible(text), op, visible(fault.id) if fault else None, inferred)


def _sentence(text: str) -> str:
    return text[:1].upper() + text[1:]


# ---- the chart -----------------------------------------------------------------------------------------------------


def _chart(elections: Sequence[Election], words: Vocabulary) -> Chart | None:
    by_cause: dict[str, list[int]] = {}
    for election in elections:
        if election.fall and election.served and election.leaderless_ns:
            by_cause.setdefault(cause_label(election.fall.cause, words), []).append(election.leaderless_ns)
    every = [ns for times in by_cause.values() for ns in times]
    if len(every) < CHART_MIN:
        return None
    low, high = min(every) / 1.25, max(every) * 1.25
    if high < 4 * low:
        low, high = math.sqrt(low * high) / 2, math.sqrt(low * high) * 2

    def position(ns: int) -> float:
        return math.log(ns / low) / math.log(high / low)

    def spread(label: str, times: list[int]) -> Spread:
        bins, count = Counter(min(BINS - 1, int(position(ns) * BINS)) for ns in times), len(times)
        bars = [Bar(round(100 * n / BINS, 2), max(12, 100 * bins[n] // max(bins.values()))) for n in sorted(bins)]
        median_ns = int(median(times)) if count >= MEDIAN_MIN else None
        p90_ns = sorted(times)[math.ceil(0.9 * count) - 1] if count >= P90_MIN else None
        return Spread(label, count, min(times), median_ns, p90_ns, max(times), bars)

    rows = [spread(label, times) for label, times in sorted(by_cause.items(), key=lambda item: -median(item[1]))]
    ticks = [ns for power in range(6, 13) for step in (1, 2, 5) if low <= (ns := step * 10**power) <= high]
    ticks = ticks if len(ticks) <= 7 else [ns for ns in ticks if str(ns)[0] == "1"]
    overall = [spread("all", every)] if len(rows) > 1 else []
    return Chart([*overall, *rows], [(ns, round(100 * position(ns), 2)) for ns in ticks])
