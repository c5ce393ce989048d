"""The sentences for a leader's loss and for a server's activities, in the system's own words, and the line to quote.

They are made from the fields of `elections` and `outages`, and have no control characters.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import islice

from onethrone.checker.vocabulary import Vocabulary
from onethrone.harness.common.leaders import Leadership
from onethrone.harness.common.timeline import InjectedFault
from onethrone.harness.common.transitions import Transition
from onethrone.harness.report.changes.losses import Loss
from onethrone.harness.report.changes.record import CAUSES
from onethrone.harness.report.changes.table import Quote
from onethrone.harness.report.faults import fault_noun
from onethrone.harness.report.formatting import duration, truncate, visible
from onethrone.harness.report.members import change_name
from onethrone.harness.report.outages import Activity
from onethrone.harness.report.server_logs.logs import LogLine, ServerLogs
from onethrone.nemesis.formatting import join_names

QUOTE_LENGTH_MAX = 300
FAULTS_MAX = 3
"""Maximum number of faults that a sentence names."""
EXPLANATION_NS = 500_000_000
"""How long before a leader reports its loss it may have logged the reason."""
LINES_MAX = 2_000
"""Maximum number of lines that are searched for that reason."""
REASON_START = 30
"""Number of characters by which a reason is found in the log, where it may take several lines."""

_PAST = {"was": "was", "had": "had", "lost": "lost", "crashed": "crashed", "stopped": "stopped", "stepped": "stepped"}
_PRESENT = {"was": "is", "had": "has", "lost": "loses", "crashed": "crashes", "stopped": "stop", "stepped": "steps"}
_EXPLAINS = re.compile(
    r"(?:higher|newer|greater) (?:term|epoch)|\bstep(?:s|ped|ping)? ?down|lost (?:quorum|leadership)|leadership lost",
    re.IGNORECASE,
)


def describe_leadership(leadership: Leadership, words: Vocabulary) -> str:
    """Such as `the leader of term 3`."""
    return f"the {words.leader}" + ("" if leadership.epoch is None else f" of {words.epoch} {leadership.epoch}")


def describe_loss(loss: Loss, words: Vocabulary, in_explanation: bool = False) -> str:
    """Such as `n1 was isolated from n2 and n3 (partition f2).`  A story is in the present, and links its faults."""
    tense, leadership = _PRESENT if in_explanation else _PAST, loss.leadership
    fields = tense | {
        "old": f"{leadership.host}, {describe_leadership(leadership, words)}," if in_explanation else leadership.host,
        "hit": f"{tense['had']} just been" if loss.inferred else tense["was"],
        "lost": f"{tense['had']} just lost" if loss.inferred else tense["lost"],
        "stopped": "stops" if in_explanation and len(loss.servers) == 1 else tense["stopped"],
        "probably": "probably " if loss.inferred else "",
        "servers": join_names(list(loss.servers)),
        "epoch": words.epoch + ("" if loss.epoch is None else f" {loss.epoch}"),
    }
    circumstances = _circumstances(loss) if loss.starved or not in_explanation else ""
    if (
        loss.change
        and loss.cause not in ("removed", "disrupted")
        and (not loss.fault or loss.fault.id != loss.change.step.fault)
    ):
        circumstances += f", while {change_name(loss.change)} {tense['was']} pending"
    return visible(f"{CAUSES[loss.cause].in_run.format_map(fields)}{circumstances}.")


def _circumstances(loss: Loss) -> str:
    fault = loss.fault
    if fault is None:
        return f", just after {join_names(list(loss.starved))} ran short of CPU time" if loss.starved else ""
    if not loss.is_suspect:
        return f" ({_name(fault)})"
    if fault.stop_requested is None or fault.stop_requested > loss.time:
        return f", during {_name(fault)}"
    if fault.until is None or fault.until >= loss.time:
        return f", just as {_name(fault)} ended"
    return f", {duration(loss.time - fault.until)} after {_name(fault)} ended"


def _name(fault: InjectedFault) -> str:
    return f"{fault_noun(fault)} {fault.id}"


def _names(faults: Sequence[InjectedFault]) -> str:
    return ", ".join([*map(_name, faults[:FAULTS_MAX]), *(["..."] if len(faults) > FAULTS_MAX else [])])


def describe_activity(activity: Activity, words: Vocabulary, in_explanation: bool = False) -> str:
    """What follows a server's name: `requested votes (up to term 9) for 8.70 s, unable to reach n2 (partition f1)`."""
    leader, (was, ed) = activity.leader or f"a {words.leader}", ("is", "s") if in_explanation else ("was", "ed")
    action = {
        "down": f"{was} down",
        "paused": f"{was} paused",
        "starting": f"{was} starting",
        "looking": f"{was} {words.looking}",
        "campaigning": f"request{ed} votes (up to {words.epoch} {activity.epoch})",
        "joining": f"{was} joining {leader}",
        "following": f"follow{ed} {leader}",
        "elected": f"{was} the elected {words.leader}",
        "leading": f"{was} the {words.leader}" + (f" of {words.epoch} {activity.epoch}" if activity.epoch else ""),
    }[activity.doing]
    text = f"{action} for {duration(activity.duration_ns)}{_waiting_for(activity, words)}"
    if activity.faults and not in_explanation:
        stopped_by_them = activity.unreachable or activity.doing in ("down", "paused")
        text += f" ({_names(activity.faults)})" if stopped_by_them else f", during {_names(activity.faults)}"
    return visible(text)


def _waiting_for(activity: Activity, words: Vocabulary) -> str:
    """What the server was waiting for."""
    peers, doing = join_names(list(activity.unreachable)), activity.doing
    if activity.backoff_ns:
        delay = duration(activity.backoff_ns)
        return f", probably delayed by TCP backoff (the next retransmission was {delay} away when the fault ended)"
    if activity.unreachable:
        return f", unable to reach {peers}"
    if doing == "down" and not activity.faults:
        return ", although no fault had stopped it"
    is_syncing = activity.state.phase == "synchronization"
    return {
        "campaigning": ", waiting for a majority",
        "looking": ", waiting for a quorum to agree" if words.zab else "",
        "joining": ", waiting to be synchronized" if is_syncing else f", waiting for the new {words.epoch}",
        "elected": f", waiting for a quorum to acknowledge its {'data' if is_syncing else words.epoch}",
    }.get(doing, "")


def describe_activities(host: str, activities: Sequence[Activity], words: Vocabulary) -> str:
    """One sentence for a server, with its activities in order."""
    clauses = [describe_activity(activity, words) for activity in activities] or ["had not reported its state yet"]
    return f"{visible(host)} {'. It '.join(clauses)}."


def quote_of(loss: Loss, logs: ServerLogs) -> Quote | None:
    """The line that says most about a loss; None if no server said anything."""
    return quote_reason(loss.report, logs, loss.leadership.since) if loss.report else None


def quote_reason(report: Transition, logs: ServerLogs, since: int = 0) -> Quote | None:
    """Why a server left its role: by its log from `since` on, or else by its report; None if neither says anything."""
    reason, line = visible(report.reason), _explanation(report, logs, since)
    text = reason if line is None or (reason and line.message.startswith(reason)) else line.message
    place = "" if line is None else logs.cite(line).place
    return Quote(visible(report.host), truncate(text, QUOTE_LENGTH_MAX), report.op, place) if text else None


def _explanation(report: Transition, logs: ServerLogs, since: int) -> LogLine | None:
    """The first line just before a report that has its reason, or the words of stepping down; or else its own line."""
    own = logs.line_of(report.op)
    reason = report.reason[:REASON_START]
    lines = logs.between(
        report.host, max(since, report.time - EXPLANATION_NS), max(report.time, own.time if own else 0)
    )
    for line in islice(lines, LINES_MAX):
        if own is not None and line.file == own.file and line.number > own.number:
            break
        if (report.group or "") in line.text and (_EXPLAINS.search(line.message) or (reason and reason in line.text)):
            return line
    return own
