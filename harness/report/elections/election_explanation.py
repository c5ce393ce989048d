"""Explains a group's most notable election, which opens the report of a run without violations or warnings.

    n3 rejoined after a fault and deposed a healthy leader.
     5.922 s  n3 is isolated from n1 and n2.
     7.301 s  n3 requests votes (up to term 8) for 8.7 s, unable to reach n1 and n2.
    15.965 s  The partition ends.
    15.999 s  n1, the leader of term 2, is deposed by n3's higher term 8. It logs: "..."
    17.501 s  n1 becomes the leader of term 10, after 1.5 s without a leader.

An election that missed the deadline is the most notable. Next is one that a returning or removed server forced on a
healthy leader, and then the longest. The first election of a run never counts.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice

from msgspec.structs import replace

from onethrone.checker.vocabulary import Vocabulary
from onethrone.harness.report.causes.lines import ExplanationLine, change_line, fault_clause
from onethrone.harness.report.changes.elections import Election
from onethrone.harness.report.changes.losses import LeadershipLoss
from onethrone.harness.report.changes.table import Quote
from onethrone.harness.report.election_text import describe_activity, describe_leadership, describe_loss
from onethrone.harness.report.explanation import Explanation
from onethrone.harness.report.formatting import duration, sentence, truncate, visible
from onethrone.harness.report.outages import Activity, OutageAnalyzer

LINES_MAX = 5
"""Lines about the wait for a new leader are only added while the explanation is shorter than this."""
QUOTE_MAX = 140
"""Maximum length of a quoted message from the leader, in characters."""

_OUTCOME = ("until", "new_leader", "epoch", "new_op", "winner", "served")
"""The fields of an election that say how it ended."""


def most_notable(elections: Sequence[Election], deadline_ns: int) -> Election | None:
    """Returns the election most worth explaining, or None if no leader ever lost leadership.

    If no quorum followed the winner of an election, that election is merged with the next. The result therefore covers
    one whole period without a leader.
    """
    whole: list[Election] = []
    for election in elections:
        if whole and not whole[-1].served:
            before = whole.pop()
            parts = [*before.with_majority, *election.with_majority]
            end = {name: getattr(election, name) for name in _OUTCOME}
            whole.append(replace(before, with_majority=parts, **end))
        else:
            whole.append(election)

    def rank(election: Election) -> tuple[bool, bool, int]:
        returned = election.loss is not None and (election.loss.returned or election.cause == "disrupted")
        return election.length_ns > deadline_ns, returned, election.length_ns

    return max((election for election in whole if election.loss), key=rank, default=None)


def explain_election(
    election: Election, quote: Quote | None, analyzer: OutageAnalyzer, words: Vocabulary
) -> Explanation:
    """Returns the explanation of an election other than the first.

    `quote` is what a server logged about the loss of the old leader.
    """
    loss = election.loss
    assert loss is not None
    lines = [*_prelude(loss, analyzer, words), _loss_line(loss, quote, words), _outcome(election, words)]
    lines[-1:-1] = islice(_wait_lines(election, analyzer, words), max(0, LINES_MAX - len(lines)))
    lines = sorted((_printable(line) for line in lines), key=lambda line: line.time)
    why = f"The slowest leader change took {duration(election.length_ns)}."
    if loss.returned:
        deposed = "probably deposed" if loss.inferred else "deposed"
        why = f"{loss.servers[0]} rejoined after a fault and {deposed} a healthy {words.leader}."
    if loss.cause == "disrupted":
        deposed = "probably deposed" if loss.inferred else "deposed"
        why = f"{loss.servers[0]} had been removed from the cluster, but still {deposed} the {words.leader}."
    faults = [visible(loss.fault.id)] if loss.fault else []
    servers = [visible(host) for host in (loss.leadership.host, *loss.servers)]
    return Explanation(visible(why), lines, faults, servers, (lines[0].time, lines[-1].time))


def _printable(line: ExplanationLine) -> ExplanationLine:
    """Returns the line with the control characters in its text and fault ID escaped."""
    return line._replace(text=visible(line.text), fault=line.fault and visible(line.fault))


def _prelude(loss: LeadershipLoss, analyzer: OutageAnalyzer, words: Vocabulary) -> Iterator[ExplanationLine]:
    """Yields the lines that lead up to a loss: a membership change, and a fault that was not enough by itself.

    If a server returned from that fault and deposed the leader, further lines say what it did, and when the fault
    ended.
    """
    fault = loss.fault
    if loss.change and loss.cause != "removed":
        line = change_line(loss.change, loss.time)
        yield line._replace(text=sentence(line.text, analyzer.hosts))
    if fault is None or not loss.is_suspect:
        return
    yield ExplanationLine(
        min(fault.took_effect, loss.time),
        sentence(fault_clause(fault), analyzer.hosts),
        fault.op,
        fault=fault.id,
        inferred=not loss.returned,
    )
    if loss.returned:
        host, ended = loss.servers[0], min(fault.until or loss.time, loss.time)
        if activities := analyzer.activities(host, fault.since, ended):
            yield _activity_line(activities, fault.since, words)
        yield ExplanationLine(
            ended, sentence(fault_clause(fault, begins=False), analyzer.hosts), host=host, fault=fault.id
        )


def _loss_line(loss: LeadershipLoss, quote: Quote | None, words: Vocabulary) -> ExplanationLine:
    """Returns the line that says why the leader lost leadership, with its own message if no fault explains it."""
    text, host = describe_loss(loss, words, in_explanation=True), loss.leadership.host
    if quote and quote.host == visible(host) and loss.is_suspect:
        text += f' It logs: "{truncate(quote.text, QUOTE_MAX)}"'
    fault = None if loss.is_suspect else loss.fault
    if fault:
        op: int | None = fault.op
    else:
        op = loss.report.op if loss.report else None
    return ExplanationLine(loss.time, text, op, host, fault.id if fault else None, loss.inferred)


def _wait_lines(election: Election, analyzer: OutageAnalyzer, words: Vocabulary) -> Iterator[ExplanationLine]:
    """Yields lines that explain the election's length: detection, waiting for a majority, and the longest activity."""
    noticed, since = election.noticed, election.since + (election.detection_ns or 0)
    if noticed and election.detection_ns:
        text = f"{noticed.host} is the first to notice, after {duration(election.detection_ns)}."
        yield ExplanationLine(noticed.time, text, noticed.op, noticed.host)
    if election.no_majority_ns and election.with_majority:
        restored = max(election.with_majority, key=lambda part: part[1] - part[0])[0]
        if 2 * (restored - election.since) > election.no_majority_ns:
            since = max(since, restored)
            delay = duration(restored - election.since)
            line = ExplanationLine(
                restored, f"There is a healthy majority again, {delay} after the {words.leader} was lost."
            )
            if fault := analyzer.dns_fault_ending_at(restored):
                text = f"{sentence(fault_clause(fault, begins=False), fault.hosts)} {line.text}"
                line = line._replace(text=text, fault=fault.id)
            yield line
    hosts = [election.winner.host] if election.winner else analyzer.voters(since, election.until)
    activities = [activity for host in hosts for activity in analyzer.activities(host, since, election.until)]
    significant = [
        activity
        for activity in activities
        if activity.doing != "following" and 10 * activity.duration_ns > election.length_ns
    ]
    if significant:
        yield _activity_line(significant, since, words)


def _activity_line(activities: Sequence[Activity], since: int, words: Vocabulary) -> ExplanationLine:
    """Returns the line for the longest of these activities, dated no earlier than `since`."""
    longest = max(activities, key=lambda activity: activity.duration_ns)
    state, text = longest.state, describe_activity(longest, words, in_explanation=True)
    return ExplanationLine(
        max(since, state.time), f"{state.host} {text}.", state.op, state.host, None, bool(longest.backoff_ns)
    )


def _outcome(election: Election, words: Vocabulary) -> ExplanationLine:
    """Returns the election's last line: who became leader, or that the run ended without a leader."""
    winner, without = election.winner, f"{duration(election.length_ns)} without a {words.leader}"
    if winner is None:
        return ExplanationLine(election.until, f"The run ends after {without}.")
    outcome = f"after {without}" if election.served else "but no quorum follows it"
    return ExplanationLine(
        election.until,
        f"{winner.host} becomes {describe_leadership(winner, words)}, {outcome}.",
        winner.op,
        winner.host,
    )
