"""What was promised, what broke, and what led to it: the part of the report that is read first."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from onethrone.checker.plural import plural
from onethrone.checker.results import Result, Violation
from onethrone.checker.summary import STAT_LABELS
from onethrone.checker.verdict import Verdict
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.report.causes import Cause
from onethrone.harness.report.faults import cut_off, describe_fault, fault_name
from onethrone.harness.report.formatting import US, as_dict, format_field, visible

HOSTS_NAMED_MAX = 9
"""Maximum number of hosts that are named for a fault."""
EVENTS_MAX = 10
"""Maximum number of events that are listed before a violation, and again within its span."""

PROMISES = {
    "unique-leader": "No two servers become the leader of the same epoch (term).",
    "epochs": "A server's epochs never decrease, and its current epoch never exceeds the last one that it accepted.",
    "votes": "A server votes for one leader in each epoch, and never forgets that vote.",
    "stored": "When a server dies, its disk holds every epoch and the last vote that it reported.",
    "leader-history": "A new leader's log is at least as up to date as the logs of a quorum.",
    "durability": "Every value that was acknowledged or read is still there at the end of the run.",
    "evidence": "Every leader can show that a quorum voted for it and acknowledged its epoch.",
    "convergence": "A majority that is up, not paused and fully connected agrees on a leader within the time bound.",
    "stepping-down": "A leader that loses its quorum steps down within the time bound.",
    "partial-connectivity": "Only measured: how long a majority with some of its links cut went without a leader.",
}

_SPANS = {
    "convergence": ("no common leader", "{servers} are a healthy majority without a common leader from here on"),
    "stepping-down": ("a leader without a quorum", "{servers} leads without a quorum from here on"),
}
"""For each promise of liveness: what lasts during a violation, and how the violation begins."""

FORMULA_0_1 = {"convergence": "3 * init_limit * tick + sync_limit * tick + max_notification_interval + 1 s"}
"""The bound of `convergence` in a history that states none.  A test compares it with the checker's."""


class Step(NamedTuple):
    """A line in the list of what led to a violation."""

    time: int
    text: str
    fault: str | None = None
    """The id of the fault that it is about."""
    highlighted: bool = False


def span_of(violation: Violation) -> tuple[int, int]:
    """The span of a violation of liveness, or else its instant twice, in nanoseconds."""
    if violation.since is None or violation.until is None:
        return violation.time, violation.time
    return violation.since, violation.until


# ---- rows ----------------------------------------------------------------------------------------------------------


def headline(verdict: Verdict) -> dict[str, Any]:
    """The verdict as the top of the page states it."""
    return {
        "status": {True: "valid", False: "invalid", "unknown": "unknown"}[verdict.valid],
        "headline": visible(verdict.headline or verdict.summary),
        "details": visible(verdict.details),
        "names_first": verdict.valid is False and bool(verdict.headline),
        "reasons": [visible(reason) for reason in verdict.reasons],
    }


def promise_row(result: Result, explanations: Mapping[str, str]) -> dict[str, Any]:
    """`explanations` has, for each promise, where its bound comes from or why it is not judged."""
    metrics = dict(result.stats)
    metrics |= {f"{state}_s": length_s for state, length_s in as_dict(metrics.pop("account_s", None)).items()}
    labels, stats = STAT_LABELS.get(result.name, {}), []
    for name, value in metrics.items():
        if value is not None:
            label, text = format_field(name, value)
            stats.append((labels.get(name, label), text))
    reasons = [visible(reason) for reason in result.reasons]
    if (explanation := explanations.get(result.name)) and result.judged:
        stats.append(("the time bound is", explanation))
    elif explanation:
        reasons.insert(0, f"not judged: {explanation}")
    undecided = "unknown" if result.tested or result.name == "convergence" else "not tested"
    return {
        "name": visible(result.name),
        "statement": PROMISES.get(result.name, ""),
        "status": {True: "held", False: "broken", "unknown": undecided}[result.valid],
        "violations": result.violation_count,
        "judged": result.judged,
        "stats": stats,
        "reasons": reasons,
    }


def violation_row(
    number: int, violation: Violation, cause: Cause, timeline: Timeline, proofs: Collection[int]
) -> dict[str, Any]:
    """`proofs` has the indexes of the ops that the page quotes."""
    return {
        "number": number,
        "promise": visible(violation.promise),
        "message": visible(violation.message),
        "group": violation.group,
        "time": violation.time,
        "since": violation.since,
        "until": violation.until,
        "bound_ns": _bound_ns(violation),
        "cause": visible(cause.text),
        "servers": [visible(server) for server in cause.servers],
        "committed": cause.committed,
        "faults": [_fault_in_force(fault, timeline) for fault in violation.faults],
        "ops": [{"index": index, "quoted": index in proofs} for index in violation.ops],
        "undelivered": None,
    }


def violation_data(number: int, violation: Violation) -> dict[str, Any]:
    """What the timeline draws of a violation, in microseconds: its instant `t`, and its span from `a` to `b`."""
    return {
        "n": number,
        "t": violation.time // US,
        "a": None if violation.since is None else violation.since // US,
        "b": None if violation.until is None else violation.until // US,
        "condition": _SPANS.get(violation.promise, ("", ""))[0],
        "promise": visible(violation.promise),
        "message": visible(violation.message),
        "op": violation.ops[0] if violation.ops else 0,
        **({"quorumless": list(map(visible, violation.servers))} if violation.promise == "stepping-down" else {}),
    }


def by_promise(rows: Sequence[dict[str, Any]], verdict: Verdict) -> list[dict[str, Any]]:
    """The rows of violations, grouped by the promise that they break."""
    counts = {result.name: result.violation_count for result in verdict.results}
    return [
        {
            "promise": name,
            "statement": PROMISES.get(name, ""),
            "meaning": "",
            "count": counts.get(name, 0),
            "violations": [row for row in rows if row["promise"] == name],
        }
        for name in dict.fromkeys(row["promise"] for row in rows)
    ]


def _bound_ns(violation: Violation) -> int:
    bound_s = violation.numbers.get("bound_s")
    return violation.time - span_of(violation)[0] if bound_s is None else round(bound_s * 1e9)


def _fault_in_force(reference: Mapping[str, Any], timeline: Timeline) -> dict[str, Any]:
    fault = timeline.faults.get(reference["fault"])
    return {
        "id": visible(reference["fault"]),
        "kind": visible(reference["f"]),
        "hosts": [visible(host) for host in (fault.hosts if fault else reference["hosts"])][:HOSTS_NAMED_MAX],
        "cut_off": visible(cut_off(fault)) if fault else "",
        "surely": reference["surely"],
    }


# ---- what led to a violation ---------------------------------------------------------------------------------------


def steps_to(violation: Violation, cause: Cause, timeline: Timeline) -> list[Step]:
    """The changes of leaders and faults that precede a violation, in the order of time.

    For a violation with a span, the list also has the events within it, and highlights its beginning, the end of the
    bound, and its end.  For lost values, it has the events around the commit of the first one.
    """
    since, until = span_of(violation)
    steps = sorted((step for step in _steps(timeline, violation) if step.time <= until), key=lambda step: step.time)
    if cause.committed is not None:
        earlier = sum(step.time <= cause.committed for step in steps)
        steps = steps[max(0, earlier - EVENTS_MAX // 2) : earlier + EVENTS_MAX]
        highlights = [
            (cause.committed, "the first lost value is committed"),
            (until, "the final read does not return it"),
        ]
    elif violation.since is None:
        steps, highlights = steps[-EVENTS_MAX:], []
    else:
        within = [step for step in steps if step.time > since]
        steps = [step for step in steps if step.time <= since][-EVENTS_MAX:] + within[:EVENTS_MAX]
        highlights = list(_highlights(violation, timeline, within[EVENTS_MAX:]))
    steps += [Step(time, text, highlighted=True) for time, text in highlights if time <= until]
    return [step._replace(text=visible(step.text)) for step in sorted(steps, key=lambda step: step.time)]


def _steps(timeline: Timeline, violation: Violation) -> Iterator[Step]:
    for leadership in timeline.leaderships_of(timeline.group) if violation.group == timeline.group else ():
        host, epoch = leadership.host, leadership.epoch
        acks = f", acknowledged by servers {', '.join(leadership.epoch_acks)}" if leadership.epoch_acks else ""
        yield Step(leadership.since, f"{host} becomes the leader of epoch {epoch}{acks}")
        if (end := leadership.ended_by) is not None:
            yield Step(end.time, f"{host} stops leading epoch {epoch}: {end.reason or 'no reason given'}")
    for fault in timeline.faults.values():
        if fault.happened:
            doubt = "" if fault.outcome == "verified" else ", not verified"
            start = fault.since if fault.started is None else fault.started
            yield Step(start, f"begins{doubt}: {describe_fault(fault)}", visible(fault.id))
            if fault.stopped is not None:
                yield Step(fault.stopped, f"is over: {fault_name(fault)}", visible(fault.id))


def _highlights(violation: Violation, timeline: Timeline, omitted: Sequence[Step]) -> Iterator[tuple[int, str]]:
    since, until = span_of(violation)
    _, beginning = _SPANS.get(violation.promise, ("", "the time bound starts"))
    yield since, beginning.format(servers=", ".join(violation.servers))
    yield violation.time, f"the time bound of {_bound_ns(violation) / 1e9:.3g} s runs out"
    if omitted:
        yield omitted[0].time, f"{plural(len(omitted), 'more event')} from here on"
    yield until, f"after {(until - since) / 1e9:.3g} s, {_ending(violation, timeline)}"


def _ending(violation: Violation, timeline: Timeline) -> str:
    """How the span of a violation ends.  That is often no recovery: the faults changed, or the run was over."""
    if violation.promise == "convergence":
        if "recovered_s" in violation.numbers:
            return "they have a common leader"
        return "they still have no common leader; the measurement stops because the majority changes or the run ends"
    for leadership in timeline.leaderships_of(violation.group):
        lasts = leadership.until is None or leadership.until > span_of(violation)[1]
        if lasts and leadership.host in violation.servers and leadership.since <= violation.time:
            return f"{leadership.host} is still leading when the measurement stops"
    return "the measurement stops"
