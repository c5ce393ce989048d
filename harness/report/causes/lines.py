"""The lines of a story, and the phrases that all kinds of cause share."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from onethrone.checker.schema import Granted
from onethrone.harness.common.leaders import Leadership
from onethrone.harness.common.roster import RecordedChange
from onethrone.harness.common.timeline import InjectedFault
from onethrone.harness.common.transitions import Transition
from onethrone.harness.report.causes.record import SLACK_NS, Group, Hit, Regression
from onethrone.harness.report.election_text import describe_leadership
from onethrone.harness.report.fault_index import is_graceful
from onethrone.harness.report.faults import cut_off, fault_name, fault_noun, sides, style
from onethrone.harness.report.formatting import duration, truncate
from onethrone.nemesis.faults import KINDS
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.kinds.interface import on_port

FAULTS_MAX = 2
"""Maximum number of faults in a story."""

QUOTE_MAX = 90
"""Maximum length of a server's own words in a line."""
LATER_NS = 2_000_000_000
"""From this delay on, a line says how long after a fault its outcome came."""


class StoryLine(NamedTuple):
    """One event in the story of a violation."""

    time: int
    """When it happened, in nanoseconds of the run.  For a fault, when it took effect."""
    text: str
    op: int | None = None
    """The index of the op that shows it."""
    host: str | None = None
    """The server that it is about."""
    fault: str | None = None
    """The id of the fault that it names."""
    inferred: bool = False
    """Whether it is a conclusion, which the history suggests and does not show."""


class Diagnosis(NamedTuple):
    """What one kind of reasoning found.  Its sentences have no period yet."""

    why: str
    lines: Sequence[StoryLine | None]
    """The most important first.  There may be more than a story has room for."""
    moment: tuple[int, int]
    """When the harm was done, in nanoseconds of the run."""
    inferred: bool = False
    """Whether `why` is a conclusion."""
    servers: Sequence[str] = ()
    """The servers to inspect, if they are not those of the violation."""


def fault_clause(fault: InjectedFault, begins: bool = True) -> str:
    """The start or the end of a fault: "n2 is killed", "n3 is cut off from n1 and n2"."""
    if not _can_describe(fault) or (fault.links and not begins):
        return f"the {fault_noun(fault) if fault.links else fault_name(fault)} {'begins' if begins else 'ends'}"
    hosts = sorted(fault.links)
    if style(fault) == "cut" and len(hosts) > 2 and all(len(fault.links[host]) == len(hosts) - 1 for host in hosts):
        return f"{join_names(hosts)} are cut off from each other{on_port(fault.parameters)}"
    return cut_off(fault) or KINDS[fault.kind].describe(
        begins, _targets(fault), fault.parameters | {"grudge": fault.links, "evidence": fault.evidence}
    )


def _can_describe(fault: InjectedFault) -> bool:
    """Whether this version knows the kind, and the history has the links or the servers that its clause needs."""
    return fault.kind in KINDS and bool(fault.links if KINDS[fault.kind].shaped else _targets(fault))


def _targets(fault: InjectedFault) -> list[str]:
    """A history that another tool wrote may name them only in the effects."""
    in_effects = (hosts for effect in fault.effects for hosts in effect.values() if isinstance(hosts, list))
    return fault.targets or [str(host) for hosts in in_effects for host in hosts]


def subjects(fault: InjectedFault) -> list[str]:
    """The servers that are the subject of a fault's clause."""
    if not _can_describe(fault):
        return []
    if not fault.links:
        return sorted(_targets(fault))
    return sorted(both[0]) if (both := sides(fault)) else []


def fault_line(hit: Hit | None, hosts: Sequence[str] = (), outcome: str = "") -> StoryLine | None:
    """The line for the start of a fault, and its outcome for these servers, such as "restarts"; None without a hit."""
    if hit is None:
        return None
    fault, text = hit.fault, fault_clause(hit.fault)
    if outcome:
        text += f", and {outcome}" if subjects(fault) == list(hosts) else f"; {join_names(list(hosts))} {outcome}"
    host = next(iter(subjects(fault) if len(subjects(fault)) == 1 else hosts), None)
    return StoryLine(hit.since, text, fault.op, host, fault.id, not hit.hard or fault.outcome != "verified")


def change_line(change: RecordedChange, time: int) -> StoryLine:
    """The line for the start of a change of members, with what had become of it at `time`."""
    outcome = "and stays undecided"
    if change.decided is not None:
        after = duration(change.decided - change.requested)
        outcome = f"and is undecided for {after}" if change.decided > time else f"and takes effect within {after}"
    return StoryLine(
        change.requested, f"{change.noun} begins, {outcome}", change.op, change.step.host, change.step.fault or None
    )


def down_line(group: Group, down: Transition, outcome: str = "", hosts: Sequence[str] = ()) -> StoryLine:
    """The line for a server that went down, with the fault that did it.  `outcome` is that for `hosts`, or for it."""
    how = "is shut down at the end of the run" if group.is_over(down.time) else "stops by itself"
    line = StoryLine(down.time, f"{down.host} {how}", down.op, down.host)
    if removal := group.timeline.roster.removal_of(down.host, down.time):
        line = line._replace(text=f"{down.host} stops after its removal", fault=removal.step.fault or None)
    if hit := group.took_down(down):
        later = list(group.between(down.host, hit.since + SLACK_NS, down.time - 1))
        if later and later[-1].is_report and not is_graceful(hit.fault):
            hit = hit._replace(since=down.time)  # the fault waited, such as for the server's next write
        elif any(state.role == "starting" for state in later):
            line, hit = line._replace(text=f"{down.host} goes down again as it starts", fault=hit.fault.id), None
    if hit:
        return fault_line(hit, hosts or [down.host], outcome) or line
    return line._replace(text=f"{line.text}, and {outcome}") if outcome and len(hosts) < 2 else line


def departure_line(group: Group, host: str, time: int) -> StoryLine | None:
    """The line for what last cost a server its leader, or its leadership, up to `time`: a fault, or its own reason."""
    departure = group.departure(host, time)
    if departure is None:
        return None
    before, after = departure
    if after.role == "down":
        return down_line(group, after)
    leader, hit = group.leader_of(before), group.cause_of(departure)
    if after.role == "LEADING" and leader is None and not hit:
        return None  # a server that reports no candidacy seems to go straight from following to leading
    named = "" if leader is None or (hit and subjects(hit.fault) == [leader]) else f", {leader}"
    event = "stops leading" if leader == host else f"loses its {group.words.leader}{named}"
    later = f" {duration(after.time - hit.since)} later" if hit and after.time - hit.since >= LATER_NS else ""
    later = f",{later}" if later and named and leader != host else later
    return fault_line(hit, [host], event + later) or StoryLine(
        after.time, f"{host} {event}{quote(after)}", after.op, host
    )


def elected_line(group: Group, leadership: Leadership, detail: str = "") -> StoryLine:
    """The line for the start of a leadership."""
    text = f"{leadership.host} becomes {describe_leadership(leadership, group.words)}{detail}"
    return StoryLine(leadership.since, text, leadership.op, leadership.host)


def regression_lines(group: Group, regressions: Iterable[Regression]) -> list[StoryLine]:
    """A line for each server's first regression, in the same order.  Servers that one fault took down share a line.

    A story has room for `FAULTS_MAX` of these, so the first line also names the servers of the others.
    """
    firsts: dict[str, Regression] = {}
    for regression in regressions:
        firsts.setdefault(regression.after.host, regression)
    together: dict[tuple[str, str], list[Regression]] = {}
    for host, regression in firsts.items():
        hit = group.took_down(regression.down) if regression.down else None
        together.setdefault((hit.fault.id if hit else host, regression.what), []).append(regression)
    lines = [_regression_line(group, shared) for shared in together.values()]
    untold = [each for shared in list(together.values())[FAULTS_MAX:] for each in shared if each.down]
    if hosts := sorted(each.after.host for each in untold if each.what == next(iter(firsts.values())).what):
        lines[0] = lines[0]._replace(text=f"{lines[0].text}; a restart does the same to {join_names(hosts)}")
    return lines


def _regression_line(group: Group, regressions: Sequence[Regression]) -> StoryLine:
    (what, before, after, down), hosts = regressions[0], sorted(regression.after.host for regression in regressions)
    its, epoch = "their" if len(hosts) > 1 else "its", group.words.epoch
    if what == "log":
        ends = {f" (the log ends at zxid {regression.after.last_zxid or 0:#x})" for regression in regressions}
        loss = f"{its} latest writes{ends.pop() if len(ends) == 1 else ''}"
    elif what == "epoch":
        drops = {f" ({other.after.own_epoch}, down from {other.before.own_epoch})" for other in regressions}
        loss = f"{its} {epoch}{drops.pop() if len(drops) == 1 else ''}"
    else:
        loss = describe_vote(group, before.granted, its) if len(hosts) == 1 else "their votes"
    if down is None:
        event = f"votes again, despite {loss}" if regressions[0].is_second_vote else f"forgets {loss} while it runs"
        return StoryLine(after.time, f"{after.host} {event}", after.op, after.host)
    s = "" if len(hosts) > 1 else "s"
    # A second vote does not show that the restart lost the first.
    outcome = f"later vote{s} again, despite {loss}" if regressions[0].is_second_vote else f"restart{s} without {loss}"
    return down_line(group, down, outcome, hosts)._replace(op=after.op)


def forgot(group: Group, regressions: Sequence[Regression]) -> str:
    """The first regression as a cause, with the servers that had the same: "n2 forgot its term when it restarted"."""
    what, restarted = regressions[0].what, regressions[0].down is not None
    hosts = sorted({other.after.host for other in regressions if (other.what, bool(other.down)) == (what, restarted)})
    its, it = ("their", "they") if len(hosts) > 1 else ("its", "it")
    if regressions[0].is_second_vote:
        return f"{regressions[0].after.host} voted {'again after a restart' if restarted else 'twice'}"
    loss = {"epoch": f"forgot {its} {group.words.epoch}", "vote": f"forgot {its} vote", "log": "lost data"}
    return f"{join_names(hosts)} {loss[what]} {f'when {it} restarted' if restarted else f'while {it} ran'}"


def describe_vote(group: Group, vote: Granted | None, article: str = "a") -> str:
    """Such as "a vote for n3 in term 5", or "no vote in term 5"."""
    if vote is None:
        return "no vote"
    whom = "no vote" if isinstance(vote.to, str) else f"{article} vote for {group.run.host(vote.to)}"
    return f"{whom} in {group.words.epoch} {vote.epoch}"


def quote(state: Transition | None) -> str:
    """A server's own reason for a state, in parentheses; empty if it gave none."""
    reason = " ".join(state.reason.split()) if state and state.is_report else ""
    return f' ("{truncate(reason, QUOTE_MAX)}")' if reason else ""
