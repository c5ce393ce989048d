"""The story of a group's most notable election, which opens the report of a run without a violation.

    A server that came back from a fault deposed a healthy leader.
     5.922 s  n3 is cut off from n1 and n2. [a]
     7.301 s  n3 campaigns up to term 8 for 8.66 s, with no answers from n1 and n2.
    15.965 s  The partition ends. [a]
    15.999 s  n1, the leader of term 2, is deposed by n3's higher term 8. It logs: "..."
    17.501 s  n1 becomes the leader of term 10, after 1.50 s without a leader.

The most notable is one that took longer than the bound; or else one that a returning or removed server forced on a
healthy leader; or else the longest.  The first election of a run is not notable.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice

from msgspec.structs import replace

from onethrone.checker.vocabulary import Vocabulary
from onethrone.harness.report.causes.lines import ExplanationLine, change_line, fault_clause
from onethrone.harness.report.changes.elections import Election
from onethrone.harness.report.changes.losses import Loss
from onethrone.harness.report.changes.table import Quote
from onethrone.harness.report.election_text import describe_activity, describe_leadership, describe_loss
from onethrone.harness.report.explanation import Explanation
from onethrone.harness.report.formatting import duration, sentence, truncate, visible
from onethrone.harness.report.outages import Activity, Stretches

LINES_MAX = 5
QUOTE_MAX = 140
"""Maximum length of the leader's own words."""

_OUTCOME = ("until", "new_leader", "epoch", "new_op", "winner", "served")
"""The fields of an election that say how it ended."""


def most_notable(elections: Sequence[Election], deadline_ns: int) -> Election | None:
    """It spans a whole time without a leader, however many winners fell in that.  None if no leader fell."""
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


def explain_election(election: Election, quote: Quote | None, stretches: Stretches, words: Vocabulary) -> Explanation:
    """The story of an election that follows a loss.  `quote` is what a server said about that loss."""
    loss = election.loss
    assert loss is not None
    lines = [*_prelude(loss, stretches, words), _loss_line(loss, quote, words), _outcome(election, words)]
    lines[-1:-1] = islice(_wait(election, stretches, words), max(0, LINES_MAX - len(lines)))
    lines = sorted((_printable(line) for line in lines), key=lambda line: line.time)
    why = f"The longest outage after losing a {words.leader} lasted {duration(election.length_ns)}."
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
    return line._replace(text=visible(line.text), fault=line.fault and visible(line.fault))


def _prelude(loss: Loss, stretches: Stretches, words: Vocabulary) -> Iterator[ExplanationLine]:
    """A fault that was not enough by itself, and what the server did that came back from it."""
    fault = loss.fault
    if loss.change and loss.cause != "removed":
        line = change_line(loss.change, loss.time)
        yield line._replace(text=sentence(line.text, stretches.hosts))
    if fault is None or not loss.is_suspect:
        return
    yield ExplanationLine(
        min(fault.took_effect, loss.time),
        sentence(fault_clause(fault), stretches.hosts),
        fault.op,
        fault=fault.id,
        inferred=not loss.returned,
    )
    if loss.returned:
        host, ended = loss.servers[0], min(fault.until or loss.time, loss.time)
        if activities := stretches.activities(host, fault.since, ended):
            yield _activity_line(activities, fault.since, words)
        yield ExplanationLine(
            ended, sentence(fault_clause(fault, begins=False), stretches.hosts), host=host, fault=fault.id
        )


def _loss_line(loss: Loss, quote: Quote | None, words: Vocabulary) -> ExplanationLine:
    text, host = describe_loss(loss, words, in_explanation=True), loss.leadership.host
    if quote and quote.host == visible(host) and loss.is_suspect:
        text += f' It logs: "{truncate(quote.text, QUOTE_MAX)}"'
    fault = None if loss.is_suspect else loss.fault
    op = fault.op if fault else loss.report.op if loss.report else None
    return ExplanationLine(loss.time, text, op, host, fault.id if fault else None, loss.inferred)


def _wait(election: Election, stretches: Stretches, words: Vocabulary) -> Iterator[ExplanationLine]:
    """Where the time went."""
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
            if fault := stretches.names_right_at(restored):
                text = f"{sentence(fault_clause(fault, begins=False), fault.hosts)} {line.text}"
                line = line._replace(text=text, fault=fault.id)
            yield line
    hosts = [election.winner.host] if election.winner else stretches.voters(since, election.until)
    activities = [activity for host in hosts for activity in stretches.activities(host, since, election.until)]
    telling = [a for a in activities if a.doing != "following" and 10 * a.duration_ns > election.length_ns]
    if telling:
        yield _activity_line(telling, since, words)


def _activity_line(activities: Sequence[Activity], since: int, words: Vocabulary) -> ExplanationLine:
    longest = max(activities, key=lambda activity: activity.duration_ns)
    state, text = longest.state, describe_activity(longest, words, in_explanation=True)
    return ExplanationLine(
        max(since, state.time), f"{state.host} {text}.", state.op, state.host, None, bool(longest.backoff_ns)
    )


def _outcome(election: Election, words: Vocabulary) -> ExplanationLine:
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
