"""The source of the events for faults, and for the notes that a test added to the history.

    5.000 s  All five servers are killed (until 9.000 s).

The wording comes from the fault type, because only the type knows what the fields of its ops mean.
"""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.harness.report.events.evidence import RunEvidence
from onethrone.harness.report.events.grouping import with_subject
from onethrone.harness.report.events.interface import SLACK_NS, EventSource, RunEvent
from onethrone.harness.report.fault_index import is_graceful
from onethrone.harness.report.faults import describe_isolation, fault_name, fault_noun, sides, style
from onethrone.harness.report.formatting import in_quotes, timestamp
from onethrone.harness.results.timeline.timeline import InjectedFault, Timeline
from onethrone.harness.results.timeline.transitions import ServerTransition
from onethrone.nemesis.fault_types.interface import on_port
from onethrone.nemesis.fault_types.load import WriteBurst
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.formatting import REQUEST_EVENT, describe_trigger, join_names

PROMPT_NS = 10**9
"""A server that goes down this soon after its fault needs no line of its own."""


def events(evidence: RunEvidence, timeline: Timeline) -> Iterator[RunEvent]:
    """Yields an event for each fault that may have taken effect, and for each note."""
    for fault in timeline.faults.values():
        if fault.happened or fault.started is not None:
            yield _event(fault, timeline)
        elif fault.requested is not None:  # It may have failed on only some of its hosts.
            text = f"the {fault_name(fault)} is attempted, but its injection fails"
            hosts, until = tuple(fault.targets), timeline.until(fault)
            yield RunEvent(fault.since, text, hosts, (fault.op,), fault=fault.id, until=until)
    for note in timeline.notes:
        yield RunEvent(note.time, f"note from the test: {in_quotes(note.text)}", ops=(note.op,), is_major=True)


def _event(fault: InjectedFault, timeline: Timeline) -> RunEvent:
    """Returns the event for the start of a fault, which also says when it ended."""
    time, remarks = _start(fault, timeline), []
    if fault.takes_down and all(_is_down_before(timeline, host, fault.since) for host in fault.takes_down):
        remarks.append("it was already down" if len(fault.takes_down) == 1 else "they were already down")
    if fault.changes and fault.links:
        remarks.append("intermittently")
    if fault.outcome != "verified":
        remarks.append("not verified")
    if fault.had_no_effect:
        remarks.append("with no effect")
    if fault.effects and fault.stop_requested is not None and fault.stop_requested > time:
        remarks.append(f"fault ends at {timestamp(fault.stop_requested)}")
    text, exits = fault_clause(fault), list(prompt_exits(fault, timeline))
    if is_graceful(fault) and len(exits) < len(fault.takes_down):
        purpose = "" if fault.type == "stop" else f" for the {fault_noun(fault)}"
        text = with_subject(fault.takes_down, f"is asked to shut down{purpose}")
    both = sides(fault)
    return RunEvent(
        time,
        f"{text} ({', '.join(remarks)})" if remarks else text,
        tuple(both[0] if both else _targets(fault) or fault.links),
        (fault.op, *(state.op for state in exits)),
        is_major=not (fault.had_no_effect or _changes_members(fault) or fault.type == WriteBurst.name),
        fault=fault.id,
        until=max(time, timeline.until(fault)),
    )


def _is_down_before(timeline: Timeline, host: str, time: int) -> bool:
    """Returns True if a server was down well before `time`, so that a fault at that time cannot be the cause."""
    states = timeline.between(host, 0, time)
    return bool(states) and states[-1].role == "down" and states[-1].time < time - SLACK_NS


def _start(fault: InjectedFault, timeline: Timeline) -> int:
    """Returns when a fault took effect.

    A kill may wait for an event, such as the server's next write. If the server still reported its state in the
    meantime, the kill is dated by the server's exit.
    """
    if fault.took_effect > timeline.until(fault) + PROMPT_NS:
        return fault.since  # The host's time is not on the run's clock, and must not move the fault out of its window.
    if len(fault.takes_down) == 1 and not is_graceful(fault):
        states = timeline.between(fault.takes_down[0], fault.took_effect, fault.started or 0)
        if states and states[0].is_report:
            return next((state.time for state in states if state.role == "down"), fault.took_effect)
    return fault.took_effect


def prompt_exits(fault: InjectedFault, timeline: Timeline) -> Iterator[ServerTransition]:
    """Yields the exits that the fault's own line stands for: those of its targets that went down right away."""
    if fault.outcome != "verified":
        return
    since = _start(fault, timeline)
    for host in fault.takes_down:
        states = timeline.between(host, since, since + PROMPT_NS)
        if states and states[0].role == "down":
            yield states[0]


def fault_clause(fault: InjectedFault) -> str:
    """Describes the start of a fault, such as "n2 is killed"."""
    if not _can_describe(fault) or _changes_members(fault):
        return f"the {fault_noun(fault) if fault.links else fault_name(fault)} begins"
    hosts = sorted(fault.links)
    is_total = len(hosts) > 2 and all(len(fault.links[host]) == len(hosts) - 1 for host in hosts)
    if style(fault) == "partition" and is_total:
        return f"{join_names(hosts)} are isolated from each other{on_port(fault.parameters)}"
    clause = describe_isolation(fault) or FAULT_TYPES[fault.type].describe(
        True, _targets(fault), fault.parameters | {"grudge": fault.links, "evidence": fault.evidence}
    )
    if fault.trigger and str(fault.trigger.get("event")).startswith(REQUEST_EVENT):
        return f"{describe_trigger(fault.trigger, [], None)}, {clause}"
    return clause


def _changes_members(fault: InjectedFault) -> bool:
    """Returns True if the fault only requests a change, which may be refused. Another event tells the outcome."""
    return fault.type in FAULT_TYPES and bool(FAULT_TYPES[fault.type].changes_members)


def _can_describe(fault: InjectedFault) -> bool:
    """Returns True if the fault type is known, and the history has the links or hosts that its text needs."""
    return fault.type in FAULT_TYPES and bool(fault.links if FAULT_TYPES[fault.type].shaped else _targets(fault))


def _targets(fault: InjectedFault) -> list[str]:
    """Returns the fault's target hosts. A history written by another tool may name them only in the effects."""
    in_effects = (hosts for effect in fault.effects for hosts in effect.values() if isinstance(hosts, list))
    return fault.targets or [str(host) for hosts in in_effects for host in hosts]


SOURCE = EventSource(events, rank=10)
