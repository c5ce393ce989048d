"""The causes of what goes wrong with a lease: an overlap, no takeover, a bad token, and acts after the expiry.

    n2 lost its lease when it was cut off from the store, and still acted 13.46 s after n3 had taken over.
    19.669 s  n2 is cut off from n1, so it cannot reach the store. [f2]
    24.225 s  n3 takes over with token 2, 4.56 s after the fault began; n2 still acts.
    35.659 s  The partition ends after 15.99 s. [f2]
    37.911 s  n2 acts until it exits.

`changes.takeovers` finds the fault that cost a holder its lease.  If none did, the lease may have been granted
twice.  The suspects are then the faults that outlasted a lease while one of the two waited for it, since its place in
the queue may have expired, and the faults that may have cost the store its data.

Two causes lie in the candidate itself, and come before any such guess.  A process that it started may outlive it and go
on acting.  And an exception may end its renewals but not its work, or its work but not its renewals.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import zip_longest

from onethrone.checker.history import Op
from onethrone.checker.results import Violation
from onethrone.harness.common.lease_leaderships import SILENCE_NS, LeaseLeadership
from onethrone.harness.common.timeline import InjectedFault, Note, Timeline
from onethrone.harness.common.transitions import Transition
from onethrone.harness.report.causes.lines import QUOTE_MAX, Diagnosis, StoryLine, fault_clause, subjects
from onethrone.harness.report.causes.record import SLACK_NS, Group
from onethrone.harness.report.changes.record import CAUSES
from onethrone.harness.report.changes.takeovers import (
    Blame,
    Disruption,
    Disruptions,
    Effect,
    Takeover,
    began_together,
    overlapping,
)
from onethrone.harness.report.fault_index import is_graceful
from onethrone.harness.report.faults import fault_name
from onethrone.harness.report.formatting import duration, truncate
from onethrone.nemesis.formatting import join_names

_EXCUSED: dict[str, tuple[Effect, ...]] = {
    "paused": ("paused",),
    "outlived": ("down", "paused"),
    "clock": ("clock",),
    "store-lost-data": ("store",),
    "no-store": ("cut",),
}
"""The effects of a fault that are behind each excuse of a limit."""


def overlap(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis | None:
    """Two candidates acted at once."""
    timeline, disruptions = group.timeline, Disruptions(group.timeline, group.record.faults)
    leaderships = overlapping(timeline, violation)
    if len(leaderships) != 2:
        return None
    old, new = leaderships
    if orphan := _orphan(timeline, violation, old, new) or _orphan(timeline, violation, new, old):
        return orphan
    # An old holder that goes on overlaps with every later one, but lost its lease to the first.
    later = (
        leadership
        for leadership in timeline.lease_leaderships.all
        if leadership.since > old.since and leadership.host != old.host
    )
    first = next(later, new) if timeline.voters else new
    blame = disruptions.blame(old, first.since, first.host, _EXCUSED.get(violation.excuse or "", ()))
    last_old, last_new = (_last_in(timeline, violation, leadership) for leadership in leaderships)
    end, ending = min(last_old.until, last_new.until), _ending_line(timeline, last_old, last_new)
    both = f"{join_names(sorted([old.host, new.host]))} both acted for {_length(violation)}"
    is_guess = blame.disruption is None or blame.inferred
    error = _error(timeline, old, max(old.since, first.since - 2 * disruptions.lease_ns), first.since)
    is_unclear = first is new and is_guess and error is None
    if is_unclear and (twice := _granted_twice(timeline, disruptions, old, new, blame)):
        lines = [*twice.lines[:3], ending, *twice.lines[3:]]
        why = f"{both}, as if each had got the lease{twice.why}"
        return twice._replace(why=why, lines=lines, moment=(twice.moment[0], end))
    disruption = blame.disruption
    if disruption is None and error is None and timeline.lease_leaderships.of(new.host)[0].since < old.since:
        why = f"{new.host} had led before, and acted again while {old.host} led"  # so either may be the stale one
        lines = [_first_act_line(old), _first_act_line(new, f"; {old.host} still acts")]
        return Diagnosis(why, lines, (new.since, end), servers=[old.host, new.host])
    if error and is_guess:
        blame = _before(blame, error)
        disruption = blame.disruption
    is_acting = any(span.since <= first.since <= span.until for span in old.spans)
    lines = [
        _takeover_line(old, first, disruption, f"; {old.host} still acts" if is_acting else ""),
        ending,
        _error_line(old.host, error),
        disruption_line(timeline, disruption, blame.inferred),
        None if first is new else _first_act_line(new, f"; {old.host} has not stopped"),
        disruption_line(timeline, blame.earlier, inferred=True),
        _end_line(disruption, end + SLACK_NS),
        _first_act_line(old),
    ]
    why = f"{_lost(timeline, old, blame)}, and {_went_on(timeline, old, new, violation)}"
    if error and is_guess:
        raised = _raised(timeline, old.host, error, blame)
        why = f"{raised}. That probably ended its renewals, but it {_went_on(timeline, old, new, violation)}"
    if not timeline.voters:  # nothing says which of the two is the rightful leader
        why = both + _when(timeline, "", blame)
    return Diagnosis(why, lines, (disruption.since if disruption else first.since, end), servers=[old.host, new.host])


def _orphan(timeline: Timeline, overlap: Violation, stale: LeaseLeadership, rival: LeaseLeadership) -> Diagnosis | None:
    """The story of an overlap in which `stale` is a process that outlived its candidate; None if it is not."""
    host, state = stale.host, _exit_outlived(timeline, stale, overlap.since or 0)
    if state is None or (timeline.lease and timeline.lease.probed):
        return None
    faults = (fault for fault in timeline.faults.values() if fault.happened and host in fault.takes_down)
    fault = next((fault for fault in faults if fault.took_effect <= state.time <= timeline.until(fault)), None)
    lines = [
        _fault_line(fault, host) if fault else StoryLine(state.time, f"{host} exits", state.op, host),
        StoryLine(state.time + SLACK_NS, f"{host} still acts, although its process is gone", host=host),
        _first_act_line(rival),
        _ending_line(timeline, _last_in(timeline, overlap, stale), _last_in(timeline, overlap, rival)),
    ]
    ended = "exited" if fault is None else "was stopped" if is_graceful(fault) else "was killed"
    why = f"{host} {ended}, but a process that it had started went on, and acted beside {rival.host}"
    moment = (state.time, overlap.until or state.time)
    return Diagnosis(f"{why} for {_length(overlap)}", lines, moment, servers=[host, rival.host])


def _exit_outlived(timeline: Timeline, stale: LeaseLeadership, before: int) -> Transition | None:
    """The last end of a candidate's process that its acts outlasted, if they have gone on until `stale`."""
    host = stale.host
    for part in reversed([one for one in timeline.lease_leaderships.of(host) if one.since <= stale.since]):
        states = timeline.between(host, 0, part.until)
        for state, restart in reversed(list(zip_longest(states, states[1:]))):
            until = timeline.now if restart is None else restart.time
            acts_on = any(span.since < until and span.until > state.time + SLACK_NS for span in part.spans)
            if state.role == "down" and state.time < before and until > state.time + 2 * SLACK_NS and acts_on:
                return state if part.token == stale.token else None
        if not timeline.between(host, part.since - 2 * SILENCE_NS, part.since):  # else a restart only divided them
            break
    return None


def _last_in(timeline: Timeline, overlap: Violation, first: LeaseLeadership) -> LeaseLeadership:
    """A candidate's last leadership in an overlap, which goes on through a new token or a `LEAD`."""
    later = (
        leadership
        for leadership in timeline.lease_leaderships.of(first.host)
        if leadership.since < (overlap.until or 0)
    )
    return max([first, *later], key=lambda leadership: leadership.since)


def _length(overlap: Violation) -> str:
    return duration(round(overlap.numbers.get("overlap_s", 0) * 1e9))


def _went_on(timeline: Timeline, old: LeaseLeadership, new: LeaseLeadership, overlap: Violation) -> str:
    if _acts_to_the_end(timeline, last := _last_in(timeline, overlap, old)):
        length = duration(max(0, last.until - new.since))
        return f"still acted when the run ended, {length} after {new.host} had taken over"
    span = next((span for span in old.spans if span.until >= new.since), old.spans[-1])
    if span.since > new.since:
        length = duration(max(0, (overlap.until or 0) - span.since))
        return f"acted for another {length}, although {new.host} had taken over"
    return f"still acted {_length(overlap)} after {new.host} had taken over"


def no_takeover(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis | None:
    """Nobody acted for longer than the bound, although a candidate could have."""
    if violation.since is None or violation.until is None:
        return None
    timeline, disruptions = group.timeline, Disruptions(group.timeline, group.record.faults)
    since, until = violation.since, violation.until
    before = [pair for pair in timeline.lease_leaderships.spans() if pair[0].since <= since + SLACK_NS]
    able = join_names(violation.servers) if violation.servers else "a candidate"
    could = f"{able} could reach the store" if timeline.voters else f"{able} could have"
    bound = f"The bound of {violation.numbers.get('bound_s', 0):g} s runs out, and nobody acts"
    lines: list[StoryLine | None] = [StoryLine(violation.time, bound), _recovery_line(timeline, since, until)]
    if not before:
        return Diagnosis(f"No candidate began to act, although {could}", lines, (since, until))
    span, old = max(before, key=lambda pair: pair[0].until)
    cut_short = LeaseLeadership(old.host, old.token, [other for other in old.spans if other.since <= span.since])
    blame = disruptions.blame(cut_short, max(since, span.until + disruptions.lease_ns))
    waiters = violation.servers or timeline.candidates
    healed = [other for host in waiters for other in disruptions.of(host, span.until, since) if other.is_hard]
    last_healed = max((o for o in healed if o.until <= since + SLACK_NS), key=lambda o: o.until, default=None)
    error = _error(timeline, old, max(old.since, span.until - SLACK_NS), span.until + disruptions.lease_ns)
    lives_on = not any(state.role == "down" for state in timeline.between(old.host, span.until - SLACK_NS, since))
    if error and lives_on:
        blame, last_healed = _before(blame, error), None
    lines += [
        _error_line(old.host, error),
        disruption_line(timeline, blame.disruption, blame.inferred),
        _end_line(last_healed, until),
        StoryLine(span.until, f"{old.host} acts for the last time", span.last_op, old.host),
        StoryLine(blame.exit.time, f"{old.host} exits", blame.exit.op, old.host) if blame.exit else None,
    ]
    why = f"{old.host} stopped acting{_when(timeline, old.host, blame)}, and nobody took over in time, although {could}"
    if lives_on and error:
        why = f"{_raised(timeline, old.host, error, blame)}, and stopped acting. Nobody took over in time"
    if lives_on and (error or blame.disruption is None or blame.inferred):
        why += f". {old.host}'s process went on, so it may have kept the lease"
    return Diagnosis(why, lines, (min(span.until, since), until))


def bad_token(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis | None:
    """A leadership had the token of another, or a lower one."""
    timeline, disruptions = group.timeline, Disruptions(group.timeline, group.record.faults)
    leaderships = _leaderships_of(timeline, proof)
    if len(leaderships) < 2:
        return None
    old, new = leaderships[0], leaderships[-1]
    blame = disruptions.blame(old, new.since, new.host)
    lines = [_first_act_line(old), _takeover_line(old, new, None), disruption_line(timeline, blame.disruption, True)]
    twice = _granted_twice(timeline, disruptions, old, new, Blame())
    cause = twice if twice and twice.inferred else Diagnosis("", lines, (new.since, new.since))
    what = f"the same token as {old.host}, {new.token}"
    if violation.code == "token-decreased":
        what = f"token {new.token}, which is lower than {old.host}'s earlier {old.token}"
    why = f"{new.host} got {what}{cause.why}"
    return cause._replace(why=why, servers=list(dict.fromkeys([old.host, new.host])))


def acted_after_expiry(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis | None:
    """A holder acted when its lease had surely ended."""
    timeline, disruptions = group.timeline, Disruptions(group.timeline, group.record.faults)
    leaderships = _leaderships_of(timeline, proof)
    if not leaderships or violation.until is None:
        return None
    leadership, late_ns = leaderships[-1], round(violation.numbers.get("late_s", 0) * 1e9)
    expiry = violation.until - late_ns
    blame = disruptions.blame(leadership, expiry, effects=("cut",))
    rival = next((other for other in timeline.lease_leaderships.all if other.since > leadership.since), None)
    lines = [
        StoryLine(
            expiry,
            f"{leadership.host}'s lease of {disruptions.lease_ns / 1e9:g} s has surely ended",
            host=leadership.host,
        ),
        StoryLine(leadership.until, _last_act(timeline, leadership), leadership.spans[-1].last_op, leadership.host),
        disruption_line(timeline, blame.disruption),
        _takeover_line(leadership, rival, blame.disruption) if rival and rival.since <= leadership.until else None,
        _first_act_line(leadership),
    ]
    why = f"{_lost(timeline, leadership, blame)}, and still acted {duration(late_ns)} after the lease had ended"
    return Diagnosis(why, lines, (blame.disruption.since if blame.disruption else expiry, violation.until))


def takeover_story(timeline: Timeline, takeover: Takeover) -> Diagnosis:
    """The story of a takeover that broke no promise."""
    old, new, blame = takeover.old, takeover.new, takeover.blame
    disruption, last = blame.disruption, old.spans[-1]
    later = f", {duration(old.until - disruption.since)} later" if disruption and old.until > disruption.since else ""
    lines = [
        _takeover_line(old, new, None, f", after {duration(takeover.length_ns)} in which nobody acted")
        if takeover.length_ns > 0
        else _takeover_line(old, new, disruption),
        disruption_line(timeline, disruption, blame.inferred),
        StoryLine(old.until, f"{old.host} acts for the last time{later}", last.last_op, old.host)
        if later or disruption is None
        else None,
        _end_line(disruption, new.since) if disruption and disruption.effect == "store" else None,
    ]
    since = min(old.until, disruption.since if disruption else old.until, new.since)
    return Diagnosis("", lines, (since, max(new.since, old.until)), servers=[old.host, new.host])


def describe_takeover(timeline: Timeline, takeover: Takeover) -> str:
    """Why the old holder lost its lease, as a clause: "n2 was cut off from the store"."""
    host, blame = takeover.old.host, takeover.blame
    if blame.disruption is not None:
        return _state(timeline, blame.disruption, host)
    if blame.exit is not None:
        return f"{host} exited by itself ({blame.exit.ending or blame.exit.reason})"
    return f"no fault hit {host}"


# ---- a lease that was granted twice ----------------------------------------------------------------------------------


def _granted_twice(
    timeline: Timeline, disruptions: Disruptions, old: LeaseLeadership, new: LeaseLeadership, blame: Blame
) -> Diagnosis | None:
    """Its `why` is only the circumstance, to follow a sentence: ". Before that, n3 was paused while it waited"."""
    begins: list[StoryLine | None] = [
        _first_act_line(old),
        _first_act_line(new, f", {duration(new.since - old.since)} after {old.host}"),
    ]
    is_sudden = began_together(timeline, old, new)
    if blame.disruption is not None and blame.disruption.is_hard and not is_sudden:
        return None
    expired = [other for leadership in (old, new) for other in _while_waiting(timeline, disruptions, leadership)]
    waited = max(expired, key=lambda other: other.until, default=None)
    restarts = disruptions.on_store(old.since, new.since)
    if restarts and not (waited and is_sudden):
        lines = [*begins, _fault_line(restarts[-1], inferred=True)]
        why = f". The {fault_name(restarts[-1])} may have cost the store its data"
        return Diagnosis(why, lines, (restarts[-1].took_effect, new.since), True, [old.host, new.host])
    if waited is None:
        advice = ". Check that they compete for the same one, and that only the leader acts"
        return Diagnosis(advice, begins, (old.since, new.since)) if is_sudden and blame.disruption is None else None
    previous = (
        [leadership for leadership in timeline.lease_leaderships.all if leadership.since < old.since][-1:]
        if is_sudden
        else []
    )
    handovers = [disruptions.blame(leadership, old.since, old.host).disruption for leadership in previous]
    who = "it" if subjects(waited.fault) == [waited.host] else waited.host
    held = timeline.lease_leaderships.during(waited.host, waited.since - SILENCE_NS, waited.since) is not None
    doing, did = ("holds", "held the lease") if held else ("waits for", "waited")
    line = _fault_line(waited.fault, waited.host, f" while {who} {doing} the lease", inferred=True)
    lines = [*begins, line, *(disruption_line(timeline, handover) for handover in handovers)]
    waiter = waited.host if waited.effect == "store" else "it"
    why = f". Before that, {_state(timeline, waited, '')} while {waiter} {did}"
    return Diagnosis(why, lines, (waited.since, new.since), True, [old.host, new.host])


def _while_waiting(timeline: Timeline, disruptions: Disruptions, leadership: LeaseLeadership) -> list[Disruption]:
    """The disruptions that outlasted a lease while this leadership's process waited for it."""
    starts = [state.time for state in timeline.between(leadership.host, 0, leadership.since)]
    earlier = [
        other.until for other in timeline.lease_leaderships.of(leadership.host) if other.since < leadership.since
    ]
    since = max([0, *starts, *earlier])
    waiting = disruptions.of(leadership.host, since, leadership.since)
    return [
        o
        for o in waiting
        if o.effect != "down" and disruptions.is_long(o._replace(since=max(o.since, since)), leadership.since)
    ]


# ---- phrases and lines -----------------------------------------------------------------------------------------------


def _leaderships_of(timeline: Timeline, proof: Sequence[Op]) -> list[LeaseLeadership]:
    """The leaderships of the acts of a proof, by their start."""
    acts = [op for op in proof if op.f == "act"]
    return [
        leadership
        for leadership in timeline.lease_leaderships.all
        if any(op.process == leadership.host and leadership.since <= op.time <= leadership.until for op in acts)
    ]


def _state(timeline: Timeline, disruption: Disruption, holder: str, subject: str = "") -> str:
    """Such as "n2 was cut off from the store".  `subject` replaces the holder's name."""
    who = subject if subject and disruption.host == holder else disruption.host
    store = "the store" if timeline.voters else "the other candidates"
    clause = CAUSES[disruption.cause].in_run
    return clause.format(old=who, was="was", hit="was", servers=store, fault=fault_name(disruption.fault))


def _when(timeline: Timeline, holder: str, blame: Blame) -> str:
    if blame.disruption is None:
        return " when it exited" if blame.exit else ""
    state = _state(timeline, blame.disruption, holder, "it")
    return f", probably because {state}" if blame.inferred else f" when {state}"


def _error(timeline: Timeline, leadership: LeaseLeadership, since: int, until: int) -> Note | None:
    """The first error that a holder reported in this time."""
    errors = timeline.candidate_errors.get(leadership.host, [])
    return next((error for error in errors if since <= error.time <= until), None)


def _before(blame: Blame, error: Note) -> Blame:
    """A fault that began after an error has not caused it."""
    return blame if blame.disruption and blame.disruption.since <= error.time else Blame(exit=blame.exit)


def _raised(timeline: Timeline, host: str, error: Note, blame: Blame) -> str:
    when = f" after {_state(timeline, blame.disruption, host, 'it')}" if blame.disruption else ""
    return f'{host} reported "{truncate(error.text, QUOTE_MAX)}"{when}'


def _error_line(host: str, error: Note | None) -> StoryLine | None:
    return error and StoryLine(error.time, f'{host} reports "{truncate(error.text, QUOTE_MAX)}"', error.op, host)


def _lost(timeline: Timeline, leadership: LeaseLeadership, blame: Blame) -> str:
    return f"{leadership.host} lost its lease{_when(timeline, leadership.host, blame)}"


def _fault_line(fault: InjectedFault, host: str | None = None, detail: str = "", inferred: bool = False) -> StoryLine:
    host = subjects(fault)[0] if len(subjects(fault)) == 1 else host
    return StoryLine(fault.took_effect, fault_clause(fault) + detail, fault.op, host, fault.id, inferred)


def disruption_line(timeline: Timeline, disruption: Disruption | None, inferred: bool = False) -> StoryLine | None:
    """The line for the start of a fault that was in a holder's way; None without one."""
    if disruption is None:
        return None
    it = "it" if subjects(disruption.fault) == [disruption.host] else disruption.host
    details = {"cut": f", so {it} cannot reach the store", "store": ", so the store is unavailable"}
    detail = details.get(disruption.effect, "") if timeline.voters else ""
    return _fault_line(disruption.fault, disruption.host, detail, inferred)


def _end_line(disruption: Disruption | None, before: int) -> StoryLine | None:
    """The line for the end of a fault, if it ended before this time."""
    if disruption is None or disruption.fault.stopped is None:
        return None
    fault = disruption.fault
    ended = disruption.until if fault.stop_requested is None else fault.stop_requested
    text = f"{fault_clause(fault, begins=False)} after {duration(ended - disruption.since)}"
    return StoryLine(ended, text, None, disruption.host, fault.id) if ended <= before else None


def _token(leadership: LeaseLeadership) -> str:
    return "" if leadership.token is None else f" with token {leadership.token}"


def _first_act_line(leadership: LeaseLeadership, detail: str = "") -> StoryLine:
    return StoryLine(
        leadership.since,
        f"{leadership.host} begins to act{_token(leadership)}{detail}",
        leadership.spans[0].op,
        leadership.host,
    )


def _takeover_line(
    old: LeaseLeadership, new: LeaseLeadership, disruption: Disruption | None, detail: str = ""
) -> StoryLine:
    later = f", {duration(new.since - disruption.since)} after the fault began" if disruption else ""
    verb = "gets the lease again" if new.host == old.host else "takes over"
    return StoryLine(new.since, f"{new.host} {verb}{_token(new)}{later}{detail}", new.spans[0].op, new.host)


def _acts_to_the_end(timeline: Timeline, leadership: LeaseLeadership) -> bool:
    end = min(timeline.shutdown, timeline.now)
    return end - leadership.until <= timeline.lease_leaderships.silence_ns(leadership.host)


def _last_act(timeline: Timeline, leadership: LeaseLeadership) -> str:
    """How a leadership ended: a holder that had to be killed has not stopped by itself."""
    if _acts_to_the_end(timeline, leadership):
        return f"The run ends, and {leadership.host} still acts"
    states = timeline.between(leadership.host, leadership.until - SLACK_NS, leadership.until + SILENCE_NS)
    if not any(state.role == "down" for state in states):
        once = len(leadership.spans) > 1 and leadership.spans[-1].acts == 1
        return f"{leadership.host} acts {'once more' if once else 'for the last time'}"
    faults = (fault for fault in timeline.faults.values() if fault.happened and leadership.host in fault.takes_down)
    fault = next((f for f in faults if abs(f.took_effect - leadership.until) <= SILENCE_NS), None)
    return f"{leadership.host} acts until {f'the {fault_name(fault)} ({fault.id})' if fault else 'it exits'}"


def _ending_line(timeline: Timeline, old: LeaseLeadership, new: LeaseLeadership) -> StoryLine:
    if _acts_to_the_end(timeline, old) and _acts_to_the_end(timeline, new):
        last = min(old, new, key=lambda leadership: leadership.until)
        return StoryLine(last.until, "The run ends, and both still act", last.spans[-1].last_op, last.host)
    if not timeline.voters and new.until < old.until:
        return StoryLine(new.until, _last_act(timeline, new), new.spans[-1].last_op, new.host)
    text = _last_act(timeline, old)
    if new.until < old.until - SILENCE_NS:
        text += f"; {new.host} had stopped {duration(old.until - new.until)} earlier"
    return StoryLine(old.until, text, old.spans[-1].last_op, old.host)


def _recovery_line(timeline: Timeline, since: int, until: int) -> StoryLine:
    """The end of a wait is often no takeover: a fault began, or the run was over."""
    spans = (pair for pair in timeline.lease_leaderships.spans() if pair[0].since > since + SLACK_NS)
    if (first := next(spans, None)) is None:
        return StoryLine(until, "Nobody acts again in this run")
    span, leadership = first
    return StoryLine(
        span.since, f"{leadership.host} acts at last, after {duration(span.since - since)}", span.op, leadership.host
    )
