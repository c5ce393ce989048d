"""The lines of a story, and the phrases that all kinds of cause share."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from onethrone.harness.common.leaders import Leadership
from onethrone.harness.common.roster import RecordedChange
from onethrone.harness.common.timeline import InjectedFault
from onethrone.harness.common.transitions import Transition
from onethrone.harness.report.causes.record import Group
from onethrone.harness.report.election_text import describe_leadership
from onethrone.harness.report.faults import describe_isolation, fault_name, fault_noun, sides, style
from onethrone.harness.report.formatting import duration, truncate
from onethrone.nemesis.fault_types.interface import on_port
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.formatting import join_names

LINES_MAX = 7
"""Maximum number of lines in a story."""
QUOTE_MAX = 90
"""Maximum length of a server's own words in a line."""


class ExplanationLine(NamedTuple):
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


class Scope(NamedTuple):
    """Where and when the faults behind a violation must have struck.  Times are nanoseconds of the run."""

    hosts: Sequence[str]
    since: int
    until: int


class Diagnosis(NamedTuple):
    """What a proof shows.  Its sentences have no period yet."""

    why: str
    lines: Sequence[ExplanationLine | None]
    """The most important first.  There may be more than a story has room for."""
    moment: tuple[int, int]
    """When the harm was done, in nanoseconds of the run."""
    servers: Sequence[str] = ()
    """The servers to inspect, if they are not those of the violation."""
    scope: Scope | None = None
    """None if the lines name the faults already."""
    faults: Sequence[str] = ()
    """The ids of its faults, if a line stands for several."""


def fault_clause(fault: InjectedFault, begins: bool = True) -> str:
    """The start or the end of a fault: "n2 is killed", "n3 is isolated from n1 and n2"."""
    if not _can_describe(fault) or (fault.links and not begins):
        return f"the {fault_noun(fault) if fault.links else fault_name(fault)} {'begins' if begins else 'ends'}"
    hosts = sorted(fault.links)
    if (
        style(fault) == "partition"
        and len(hosts) > 2
        and all(len(fault.links[host]) == len(hosts) - 1 for host in hosts)
    ):
        return f"{join_names(hosts)} are isolated from each other{on_port(fault.parameters)}"
    return describe_isolation(fault) or FAULT_TYPES[fault.type].describe(
        begins, _targets(fault), fault.parameters | {"grudge": fault.links, "evidence": fault.evidence}
    )


def _can_describe(fault: InjectedFault) -> bool:
    """Whether this version knows the kind, and the history has the links or the servers that its clause needs."""
    return fault.type in FAULT_TYPES and bool(fault.links if FAULT_TYPES[fault.type].shaped else _targets(fault))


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


def change_line(change: RecordedChange, time: int) -> ExplanationLine:
    """The line for the start of a change of members, with what had become of it at `time`."""
    outcome = "and is never confirmed"
    if change.decided is not None:
        after = duration(change.decided - change.requested)
        outcome = f"and stays pending for {after}" if change.decided > time else f"and takes effect within {after}"
    return ExplanationLine(
        change.requested, f"{change.noun} begins {outcome}", change.op, change.step.host, change.step.fault or None
    )


def elected_line(group: Group, leadership: Leadership, detail: str = "") -> ExplanationLine:
    """The line for the start of a leadership."""
    text = f"{leadership.host} becomes {describe_leadership(leadership, group.words)}{detail}"
    return ExplanationLine(leadership.since, text, leadership.op, leadership.host)


def persistence(group: Group, host: str, successor: Leadership | None, time: int) -> str:
    """How an old leader stood at `time`, after its successor had begun: it "had never stepped down"."""
    leadership = group.leading_at(time, host)
    if leadership is None or successor is None:
        return ""
    return f"had become {group.words.leader} again" if leadership.since > successor.since else "had never stepped down"


def in_quotes(text: str, length_max: int = QUOTE_MAX) -> str:
    """A server's or a client's own words, on one line."""
    return f'"{truncate(" ".join(text.split()), length_max)}"'


def quote(state: Transition | None) -> str:
    """A server's own reason for a state, in parentheses; empty if it gave none."""
    return f" ({in_quotes(state.reason)})" if state and state.is_report and state.reason.strip() else ""
