"""The stories of a lease: an overlap, no takeover, a bad token, and acts after the expiry.

    After n2 was cut off from the store, it stopped in time, but began again without announcing a win, although n3 had
    taken over; both acted for 7.20 s.
    16.102 s  n2 is cut off from n1 (until 24.105 s), so it cannot reach the store.
    16.870 s  n2 keeps reporting "WARNING redis: Timeout reading from socket".
    17.950 s  n2 stops acting.
    19.225 s  n3 begins to act.
    24.310 s  n2 begins to act again, once the fault has ended.

We see acts, faults and errors, and never the lease itself.  So a story says what came after what, and not why.  Its
times are those of the lanes, and its lengths those of the violation.  Of the faults that touched the two candidates or
their store, it names the first kind that there is:

1.  One that kept the old holder from the store for most of a lease (`changes.failovers`).
2.  One that hit the store's processes or disks during the old leadership.
3.  One that kept the old holder from the store for a shorter time.
4.  One that outlasted a lease while either waited, unless the old holder reported an error.  If they began
    together, this comes first.
5.  Any other that was in the old holder's way.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import zip_longest

from onethrone.checker.history import Op
from onethrone.checker.leases.mutual_exclusion import describe_spans
from onethrone.checker.results import Violation
from onethrone.harness.common.lease_leaderships import SILENCE_NS, LeaseLeadership, WorkSpan
from onethrone.harness.common.timeline import InjectedFault, Note, Timeline
from onethrone.harness.common.transitions import Transition
from onethrone.harness.report.causes.lines import QUOTE_MAX, Diagnosis, ExplanationLine, fault_clause, subjects
from onethrone.harness.report.causes.record import SLACK_NS, Group
from onethrone.harness.report.changes.lease_failovers import (
    Disruption,
    Disruptions,
    Effect,
    LeaseFailover,
    began_together,
    overlapping,
)
from onethrone.harness.report.changes.record import CAUSES
from onethrone.harness.report.fault_index import is_graceful
from onethrone.harness.report.faults import fault_name
from onethrone.harness.report.formatting import duration, timestamp, truncate
from onethrone.nemesis.formatting import join_names

REPEATS_MIN = 3
"""Minimum number of times for an error that a candidate *keeps* reporting."""
EVENTS_MIN = 4
"""The number of a story's first lines that no further fault pushes out."""

_EFFECTS_BY_ALLOWANCE: dict[str, tuple[Effect, ...]] = {
    "paused": ("paused",),
    "outlived": ("down", "paused"),
    "clock": ("clock",),
    "store-lost-data": ("store",),
    "no-store": ("isolated",),
}
"""The effects of a fault that are behind each excuse of a limit."""


# ---- two candidates at once ------------------------------------------------------------------------------------------


def overlap(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis | None:
    """Two candidates acted at once, or one acted again within another's leadership."""
    timeline, disruptions = group.timeline, Disruptions(group.timeline, group.record.faults)
    if len(leaderships := overlapping(timeline, violation)) != 2:
        return None
    old, new = leaderships
    explanation = (
        _orphan(timeline, violation, old, new)
        or _orphan(timeline, violation, new, old)
        or _old_holder(timeline, disruptions, violation, old, new)
    )
    why = explanation.why
    if violation.spans:
        why += f". {old.host} and {new.host} were both leader {describe_spans(violation.spans)}"
    return explanation._replace(why=why, servers=[old.host, new.host])


def _old_holder(
    timeline: Timeline, disruptions: Disruptions, violation: Violation, old: LeaseLeadership, new: LeaseLeadership
) -> Diagnosis:
    """An old holder that goes on overlaps with every later one, so its story begins with the first."""
    before = [span for span in old.spans[:-1] if span.until < new.since]
    span, since = old.spans[len(before)], before[-1].until if before else old.since
    rivals = (
        other for other in timeline.lease_leaderships.all if other.host != old.host and since < other.since < new.since
    )
    first = next(rivals, new) if timeline.voters else new
    has_stopped = bool(before) and span.since > first.since
    holder = LeaseLeadership(old.host, old.token, before) if has_stopped else old
    faults = _faults(timeline, disruptions, holder, first, _EFFECTS_BY_ALLOWANCE.get(violation.explained_by or "", ()))
    if has_stopped:
        why, events = _began_again(timeline, disruptions, holder, span, first, faults)
    elif began_together(timeline, old, first):
        gap = duration(first.since - old.since)
        why = f"{_after(timeline, faults)}{old.host} and {first.host} started working as leader {gap} apart"
        events = [_first_work_line(old), _first_work_line(first)]
    elif former := _former_leadership(timeline, old, first, faults):
        faults = _faults(timeline, disruptions, former, old)
        subject = _after(timeline, faults, first.host)
        why = f"{subject} stopped working as leader, but resumed while {old.host} was still the leader"
        events = [
            _stop_line(first.host, former.spans[-1]),
            _first_work_line(old),
            _first_work_line(first, verb="resumes"),
        ]
    else:
        why = f"{_after(timeline, faults, old.host)} kept working as leader when {first.host} took over"
        events = [_first_work_line(first, f", while {old.host} is still working as leader")]
    until = violation.spans[0][1] if violation.spans else span.since
    start = min([first.since, *(fault.since for fault in faults[:1])])
    errors = _error_lines(timeline, [old.host, first.host], min(start, first.since - disruptions.lease_ns), until)
    lines = [
        *_fault_lines(timeline, faults[:1]),
        *events,
        *errors[:1],
        None if first is new else _first_work_line(new),
        *_fault_lines(timeline, faults[1:]),
        _ending_line(timeline, violation),
        *errors[1:],
        _first_work_line(old),
    ]
    moment = (max(start, first.since - 2 * disruptions.lease_ns), violation.until or until)
    return Diagnosis(why, lines, moment, servers=[old.host, first.host])


def _began_again(
    timeline: Timeline,
    disruptions: Disruptions,
    holder: LeaseLeadership,
    again: WorkSpan,
    rival: LeaseLeadership,
    faults: Sequence[Disruption],
) -> tuple[str, list[ExplanationLine]]:
    """The holder was silent when the rival took over.  No `LEAD`, restart or new token came before `again`."""
    host, silence_ns = holder.host, timeline.lease_leaderships.silence_ns(holder.host)
    pauses = (one for one in disruptions.of(host, holder.until, again.since) if one.effect == "paused")
    is_frozen = any(one.since - silence_ns <= holder.until and again.since <= one.until + silence_ns for one in pauses)
    has_healed = not is_frozen and any(
        holder.until < (one.fault.stop_requested or 0) <= again.since <= one.until + disruptions.lease_ns
        for one in faults[:1]
    )
    token = "" if holder.token is None else f" with its old token {holder.token}"
    what = (
        f"stopped in time, but resumed work as leader{token or ' without announcing that it had reacquired the lock'}"
    )
    what = f"woke up and kept working as leader{token}" if is_frozen else what
    text = f"{host} resumes work as leader{token}{' after the fault ends' if has_healed else ''}"
    lines = [_first_work_line(rival), ExplanationLine(again.since, text, again.op, host)]
    why = f"{_after(timeline, faults, host)} {what}, although {rival.host} had taken over"
    return why, lines if is_frozen else [*lines, _stop_line(host, holder.spans[-1])]


def _former_leadership(
    timeline: Timeline, old: LeaseLeadership, new: LeaseLeadership, faults: Sequence[Disruption]
) -> LeaseLeadership | None:
    """What `new` may merely continue, if its process announces no wins and nothing kept `old` from the store."""
    earlier = [one for one in timeline.lease_leaderships.of(new.host) if one.until < old.since]
    if new.is_announced or not earlier or _waits_since(timeline, new.host, new.since) != earlier[-1].until:
        return None
    is_hit = any(one.is_hard and one.until > old.since and one.host == old.host for one in faults)
    return None if is_hit else earlier[-1]


def _orphan(timeline: Timeline, overlap: Violation, stale: LeaseLeadership, rival: LeaseLeadership) -> Diagnosis | None:
    """The story of an overlap in which `stale` is a process that outlived its candidate; None if it is not."""
    host, state = stale.host, _exit_outlived(timeline, stale, overlap.since or 0)
    if state is None or (timeline.lease and timeline.lease.probed):
        return None
    faults = (fault for fault in timeline.faults.values() if fault.happened and host in fault.takes_down)
    fault = next((fault for fault in faults if fault.took_effect <= state.time <= timeline.until(fault)), None)
    line = _fault_line(fault, host) if fault else ExplanationLine(state.time, f"{host} exits", state.op, host)
    line = line._replace(text=f"{line.text}, but ACT lines from {host} keep arriving")
    ended = "exited" if fault is None else "was stopped" if is_graceful(fault) else "was killed"
    why = f"after {host} {ended}, a process that it had started kept working as leader at the same time as {rival.host}"
    lines = [line, _first_work_line(rival), _ending_line(timeline, overlap)]
    if overlap.since and overlap.since > max(state.time, rival.since) + SLACK_NS:  # a restart has divided its acts
        lines.append(ExplanationLine(overlap.since, "The overlap is counted from here"))
    return Diagnosis(why, lines, (state.time, overlap.until or state.time))


def _exit_outlived(timeline: Timeline, stale: LeaseLeadership, before: int) -> Transition | None:
    """The last end of a candidate's process that its acts outlasted, if they have gone on until `stale`."""
    host = stale.host
    for part in reversed([one for one in timeline.lease_leaderships.of(host) if one.since <= stale.since]):
        states = timeline.between(host, 0, part.until)
        for state, restart in reversed(list(zip_longest(states, states[1:]))):
            until = timeline.now if restart is None else restart.time
            keeps_working = any(span.since < until and span.until > state.time + SLACK_NS for span in part.spans)
            if state.role == "down" and state.time < before and until > state.time + 2 * SLACK_NS and keeps_working:
                return state if part.token == stale.token else None
        if not timeline.between(host, part.since - 2 * SILENCE_NS, part.since):  # else a restart only divided them
            break
    return None


# ---- the other promises ----------------------------------------------------------------------------------------------


def failover_timeout(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis | None:
    """Nobody acted for longer than the bound, although a candidate could have."""
    timeline, disruptions = group.timeline, Disruptions(group.timeline, group.record.faults)
    since, until, spans = violation.since or 0, violation.until or 0, timeline.lease_leaderships.spans()
    if not (before := [pair for pair in spans if pair[0].since <= since + SLACK_NS]):
        return None
    last, old = max(before, key=lambda pair: pair[0].until)
    holder = LeaseLeadership(old.host, old.token, [span for span in old.spans if span.since <= last.since])
    blame = disruptions.blame(holder, max(since, last.until + disruptions.lease_ns))
    faults = [blame.disruption] if blame.disruption else []
    if faults and _errors(timeline, old.host, last.until - SLACK_NS, faults[0].since - SLACK_NS):
        faults = []  # it had failed before
    # A fault on the candidates that waited matters only if it spared none.
    waits = [_while_waiting(timeline, disruptions, host, since) for host in violation.servers]
    earlier = [one for own in waits if all(waits) for one in own[:1]]
    is_down = any(state.role == "down" for state in timeline.between(old.host, last.until - SLACK_NS, until))
    if not (is_down or any(fault.effect in ("paused", "isolated") for fault in faults)):
        opening = f"{_after(timeline, faults, old.host)} stopped working as leader but kept running, and "
    else:
        opening = f"after {old.host} exited, " if blame.exit and not faults else _after(timeline, faults)
    could = "could reach the lock service" if timeline.voters else "could have taken over"
    could += f" for longer than the failover deadline of {violation.numbers.get('deadline_s', 0):g} s"
    outage = duration(round(violation.numbers.get("outage_s", 0) * 1e9) or until - last.until)
    why = f"{opening}there was no leader for {outage}, although {join_names(violation.servers)} {could}"
    start = min([last.until, *(fault.since for fault in faults)])
    errors = _error_lines(timeline, timeline.candidates, start - SLACK_NS, until)
    recovery = next((pair for pair in spans if pair[0].since > since + SLACK_NS), None)
    lines = [
        *_fault_lines(timeline, faults),
        _stop_line(old.host, last),
        ExplanationLine(
            recovery[0].since, f"{recovery[1].host} finally starts working as leader", recovery[0].op, recovery[1].host
        )
        if recovery
        else ExplanationLine(min(timeline.shutdown, timeline.now), "The run ends, still without a leader"),
        *errors[:1],
        *_fault_lines(timeline, earlier),
        *errors[1:],
    ]
    return Diagnosis(why, lines, (min(last.until, since), until))


def bad_token(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis | None:
    """A leadership had the token of another, or a lower one."""
    timeline, disruptions = group.timeline, Disruptions(group.timeline, group.record.faults)
    if len(leaderships := _leaderships_of(timeline, proof)) < 2:
        return None
    old, new = leaderships[0], leaderships[-1]
    restarts = [] if began_together(timeline, old, new) else _on_store(disruptions, new.host, old.since, new.since)
    faults = [*restarts, *_faults(timeline, disruptions, old, new)]
    what = f"token {new.token}, which {old.host} had already used"
    if violation.code == "token-decreased":
        what = f"token {new.token}, which is lower than {old.host}'s earlier token {old.token}"
    lines = [_first_work_line(old), _first_work_line(new), *_fault_lines(timeline, faults)]
    why = f"{_after(timeline, faults)}{new.host} worked as leader with {what}"
    return Diagnosis(why, lines, (new.since, new.since), servers=list(dict.fromkeys([old.host, new.host])))


def worked_after_expiry(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis | None:
    """A holder acted when its lease had surely ended."""
    timeline, disruptions = group.timeline, Disruptions(group.timeline, group.record.faults)
    if not (leaderships := _leaderships_of(timeline, proof)) or violation.since is None or violation.until is None:
        return None
    holder, expiry, until = leaderships[-1], violation.since, violation.until
    host, isolation = holder.host, disruptions.blame(holder, expiry, effects=("isolated",)).disruption
    faults, last = (
        [isolation] if isolation else [],
        next((span for span in holder.spans if span.until >= until), holder.spans[-1]),
    )
    lines = [
        *_fault_lines(timeline, faults),
        ExplanationLine(
            expiry,
            f"{host} is still working as leader, although its {disruptions.lease_ns / 1e9:g} s lease "
            "has certainly expired",
            host=host,
        ),
        ExplanationLine(last.until, f"this continues until {_ending(timeline, host, last)}", last.last_op, host),
        *_error_lines(timeline, [host], expiry - disruptions.lease_ns, until),
    ]
    late = duration(until - expiry)
    why = f"{_after(timeline, faults, host)} was still working as leader {late} after its lease had expired"
    return Diagnosis(why, lines, (isolation.since if isolation else expiry, until))


def explain_lease_failover(timeline: Timeline, failover: LeaseFailover) -> Diagnosis:
    """The story of a takeover that broke no promise."""
    old, new, disruption = failover.old, failover.new, failover.blame.disruption
    gap = f", after {duration(failover.length_ns)} without a leader" if failover.length_ns > 0 else ""
    lines = [
        _first_work_line(new, gap),
        *_fault_lines(timeline, [disruption] if disruption else []),
        _stop_line(old.host, old.spans[-1]) if disruption is None or old.until > disruption.since else None,
    ]
    since = min(old.until, disruption.since if disruption else old.until, new.since)
    return Diagnosis("", lines, (since, max(new.since, old.until)), servers=[old.host, new.host])


def describe_lease_failover(timeline: Timeline, failover: LeaseFailover) -> str:
    """Why the old holder lost its lease, as a clause: "n2 was isolated from the lock service"."""
    host, blame = failover.old.host, failover.blame
    if blame.disruption is not None:
        return _state(timeline, blame.disruption)
    if blame.exit is not None:
        return f"{host} exited on its own ({blame.exit.ending or blame.exit.reason})"
    return f"no fault affected {host}"


# ---- the faults and the errors ---------------------------------------------------------------------------------------


def _faults(
    timeline: Timeline,
    disruptions: Disruptions,
    old: LeaseLeadership,
    new: LeaseLeadership,
    effects: tuple[Effect, ...] = (),
) -> list[Disruption]:
    """The faults to name for the start of `new`, by the rules above."""
    blame = disruptions.blame(old, new.since, new.host, effects)
    own = [one for one in (blame.disruption, blame.earlier) if one]
    waits = (one for own in (old, new) for one in _while_waiting(timeline, disruptions, own.host, own.since))
    expired = sorted((one for one in waits if disruptions.is_long(one, new.since)), key=lambda one: -one.until)[:1]
    if expired and began_together(timeline, old, new):
        earlier = [one for one in timeline.lease_leaderships.all if one.since < old.since][-1:]
        return [*expired, *filter(None, (disruptions.blame(one, old.since, old.host).disruption for one in earlier))]
    if own and not blame.inferred:
        return own
    recent = max(old.since, new.since - 3 * disruptions.lease_ns)
    has_failed = (own and own[0].is_hard) or _errors(timeline, old.host, recent, new.since)
    return _on_store(disruptions, new.host, recent, new.since) or (own if has_failed else expired or own)


def with_every_fault(explanation: Diagnosis, timeline: Timeline) -> Diagnosis:
    """The story of a shrunk run, with the faults that it lacks.  They push out its less important lines."""
    lines = list(filter(None, explanation.lines))
    named = {line.fault for line in lines[:EVENTS_MIN]}
    faults = (
        fault for fault in timeline.faults.values() if fault.happened and fault.took_effect <= explanation.moment[1]
    )
    own = {line.fault: line for line in reversed(lines)}
    missing = [own.get(fault.id) or _fault_line(fault, None) for fault in faults if fault.id not in named]
    return explanation._replace(lines=[*lines[:EVENTS_MIN], *missing, *lines[EVENTS_MIN:]])


def _on_store(disruptions: Disruptions, host: str, since: int, until: int) -> list[Disruption]:
    """The last fault on the store's processes or disks in this time, if there is one."""
    faults = disruptions.on_store(since, until)
    return [one for one in disruptions.of(host, since, until) if one.fault in faults][-1:]


def _waits_since(timeline: Timeline, host: str, time: int) -> int:
    """The start of a candidate's process, or its last act before this time if that is later."""
    starts = [state.time for state in timeline.between(host, 0, time)]
    work_ends = [
        span.until for span, own in timeline.lease_leaderships.spans() if own.host == host and span.until < time
    ]
    return max([0, *starts, *work_ends])


def _while_waiting(timeline: Timeline, disruptions: Disruptions, host: str, until: int) -> list[Disruption]:
    """What kept a candidate's process from the store during its wait.  The long ones come first, the latest first."""
    since = _waits_since(timeline, host, until)
    hard = [one for one in disruptions.of(host, since, until) if one.is_hard and one.effect != "down"]
    return sorted(hard, key=lambda one: (disruptions.is_long(one, until), one.since), reverse=True)


def _errors(timeline: Timeline, host: str, since: int, until: int) -> list[Note]:
    return [error for error in timeline.candidate_errors.get(host, []) if since <= error.time <= until]


def _error_lines(timeline: Timeline, hosts: Iterable[str], since: int, until: int) -> list[ExplanationLine]:
    """The error that these candidates reported most often in this time, and then the one that was new last."""
    kinds: defaultdict[str, list[tuple[Note, str]]] = defaultdict(list)
    errors = [(error, host) for host in hosts for error in _errors(timeline, host, since, until)]
    for error, host in sorted(errors):
        kinds[re.sub(r"\d+", "", error.text)].append((error, host))
    lines = []
    for reports in [max(kinds.values(), key=len), [*kinds.values()][-1]] if kinds else []:
        (error, host), names = reports[0], sorted({host for _, host in reports})
        s = "s" if len(names) == 1 else ""
        verb = f"keep{s} reporting" if len(reports) >= REPEATS_MIN * len(names) else f"report{s}"
        text = f'{join_names(names)} {verb} "{truncate(error.text, QUOTE_MAX)}"'
        lines.append(ExplanationLine(error.time, text, error.op, host))
    return list(dict.fromkeys(lines))


# ---- phrases and lines -----------------------------------------------------------------------------------------------


def _leaderships_of(timeline: Timeline, proof: Sequence[Op]) -> list[LeaseLeadership]:
    """The leaderships of the acts of a proof, by their start."""
    work_reports = [op for op in proof if op.f == "act"]
    return [
        leadership
        for leadership in timeline.lease_leaderships.all
        if any(op.process == leadership.host and leadership.since <= op.time <= leadership.until for op in work_reports)
    ]


def _state(timeline: Timeline, disruption: Disruption) -> str:
    """Such as "n2 was isolated from the lock service"."""
    store = "the lock service" if timeline.voters else "the other candidates"
    clause = CAUSES[disruption.cause].in_run
    return clause.format(old=disruption.host, was="was", hit="was", servers=store, fault=fault_name(disruption.fault))


def _after(timeline: Timeline, faults: Sequence[Disruption], subject: str = "") -> str:
    """The opening of a sentence, up to its subject if one is given: "after n2 was paused, it"."""
    if not faults:
        return subject
    first = faults[0]
    is_own = first.effect in ("down", "paused", "isolated")
    event = _state(timeline, first) if is_own or first.effect == "slow" else f"the {fault_name(first.fault)}"
    event += " (the lock service)" if not is_own and first.fault.targets == timeline.voters else ""
    has_led = timeline.lease_leaderships.during(first.host, first.since - SILENCE_NS, first.since)
    event += " while waiting for the lease" if is_own and not has_led else ""
    return f"after {event}, {'it' if is_own and subject == first.host else subject}"


def _fault_line(fault: InjectedFault, host: str | None, detail: str = "") -> ExplanationLine:
    host = subjects(fault)[0] if len(subjects(fault)) == 1 else host
    has_ended = fault.effects and (fault.stop_requested or 0) > fault.took_effect
    until = f" (until {timestamp(fault.stop_requested or 0)})" if has_ended else ""
    return ExplanationLine(fault.took_effect, fault_clause(fault) + until + detail, fault.op, host, fault.id)


def _fault_lines(timeline: Timeline, disruptions: Sequence[Disruption]) -> list[ExplanationLine]:
    """A line for the start of each fault."""
    lines = []
    for host, effect, fault, _, _ in {one.fault.id: one for one in disruptions}.values():
        hosts = sorted({one.host for one in disruptions if one.fault is fault})
        who = ("it" if len(hosts) == 1 else "they") if subjects(fault) == hosts else join_names(hosts)
        details = {
            "isolated": f", so {who} cannot reach the lock service",
            "store": ", so the lock service is unavailable",
        }
        lines.append(_fault_line(fault, host, details.get(effect, "") if timeline.voters else ""))
    return lines


def _first_work_line(leadership: LeaseLeadership, detail: str = "", verb: str = "starts") -> ExplanationLine:
    token = "" if leadership.token is None else f" with token {leadership.token}"
    text = f"{leadership.host} {verb} working as leader{token}{detail}"
    return ExplanationLine(leadership.since, text, leadership.spans[0].op, leadership.host)


def _stop_line(host: str, span: WorkSpan) -> ExplanationLine:
    return ExplanationLine(span.until, f"{host} stops working as leader", span.last_op, host)


def _ending(timeline: Timeline, host: str, span: WorkSpan) -> str:
    """How a span ended, as a clause.  A holder that had to be killed or paused has not stopped by itself."""
    if min(timeline.shutdown, timeline.now) - span.until <= timeline.lease_leaderships.silence_ns(host):
        return "the run ends"
    for fault in timeline.faults.values():
        is_near = fault.happened and abs(fault.took_effect - span.until) <= SILENCE_NS
        if is_near and (host in fault.takes_down or host in fault.affected("paused")):
            return (
                f"{host} is {'stopped' if is_graceful(fault) else 'killed' if host in fault.takes_down else 'paused'}"
            )
    states = timeline.between(host, span.until - SLACK_NS, span.until + SILENCE_NS)
    return f"{host} exits" if any(state.role == "down" for state in states) else f"{host} stops working as leader"


def _ending_line(timeline: Timeline, overlap: Violation) -> ExplanationLine | None:
    """The end of the last time in which both surely acted, so that the story adds up to the verdict's figure."""
    if not overlap.spans:
        return None
    end, spans = overlap.spans[-1][1] + SLACK_NS, timeline.lease_leaderships.spans()
    lasts = {own.host: span for span, own in spans if own.host in overlap.servers and span.since <= end}
    host, span = min(lasts.items(), key=lambda pair: pair[1].until)
    text = f"the {'last ' if len(overlap.spans) > 1 else ''}overlap lasts until {_ending(timeline, host, span)}"
    return ExplanationLine(overlap.spans[-1][1], text, span.last_op, host)
