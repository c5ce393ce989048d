"""What happened in a run, in one paragraph: who led, which faults were injected, and how the promise broke.

    n3 leads epoch 1; n3 is cut off from n1 and n2; n2 leads epoch 2; and the promise stepping-down is broken: ...

The paragraph follows the run's timeline up to the first violation of the promise.  In a run with many groups, it names
only the leaders of the group that broke the promise.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from onethrone.checker.history import Op, ordered
from onethrone.checker.plural import plural
from onethrone.checker.verdict import Verdict
from onethrone.harness.common.timeline import (
    PHASE_NAMES,
    Event,
    FaultStep,
    LeadershipEnd,
    LeadershipStart,
    PhaseStart,
    Timeline,
)
from onethrone.harness.report.formatting import as_dict
from onethrone.nemesis.faults import KINDS
from onethrone.nemesis.formatting import describe_trigger, join_names

CLAUSES_MAX = 40
"""Maximum number of events in a story.  A longer one keeps its beginning and its end."""

_STEP_OUTCOMES = {"invoke": "requested", "ok": "done", "fail": "refused", "info": "in doubt"}


def story(ops: Iterable[Op], verdict: Verdict, promise: str) -> str:
    """The paragraph.  If the promise was not violated, it covers the whole run."""
    violation = next((violation for violation in verdict.violations if violation.promise == promise), None)
    group = violation.group if violation else None
    timeline, clauses = Timeline(group), []
    for op in ordered(ops):
        if violation is not None and op.time > violation.time:
            break
        clauses += [clause for event in timeline.feed(op) if (clause := _clause(event, op, group))]
    if len(clauses) > CLAUSES_MAX:
        clauses[CLAUSES_MAX // 2 : -CLAUSES_MAX // 2] = [f"({plural(len(clauses) - CLAUSES_MAX, 'more event')})"]
    if violation is not None:
        clauses.append(f"and the promise {promise} is broken: {violation.message}")
    return "; ".join(clauses) + "." if clauses else "Nothing happened."


def _clause(event: Event, op: Op, group: str | None) -> str:
    match event:
        case FaultStep(fault, step, "ok") if step != "arm":
            return _describe_step(fault.kind, op.value)
        case PhaseStart("everyone"):
            return "everything is healed"
        case LeadershipStart(leadership) if leadership.group == group:
            return f"{leadership.host} leads epoch {leadership.epoch}"
        case LeadershipEnd(leadership, state) if leadership.group == group and state.is_report:
            return "" if state.established else f"{leadership.host} stops leading epoch {leadership.epoch}"
    return ""


def describe_op(op: Op) -> str:
    """One op of a server, the nemesis or the controller, as text."""
    value = as_dict(op.value)
    if op.process == "nemesis":
        if op.type == "ok" and value.get("step") != "arm":
            return f"{_describe_step(op.f, value)} ({value.get('fault')})"
        return f"the {value.get('step')} of {value.get('fault')} ({op.f}) is {_STEP_OUTCOMES[op.type]}"
    if op.f == "phase":
        phase = str(value.get("phase"))
        return f"the phase {PHASE_NAMES.get(phase, phase)!r} begins"
    if op.f == "stopped" and value.get("reason"):
        return f"{op.process} stops: {value['reason']}"
    predicates = {"state": f"is {_describe_state(value)}", "started": "starts", "stopped": "stops"}
    return f"{op.process} {predicates.get(op.f, f'reports {op.f!r}')}"


def _describe_state(value: Mapping[str, Any]) -> str:
    def field(template: str, name: str) -> str:
        return "" if value.get(name) is None else template.format(value[name])

    vote = value.get("vote")
    if value.get("role") == "LOOKING":
        candidate = f", and votes for server {vote.get('leader')}" if isinstance(vote, dict) else ""
        return f"LOOKING{field(' in round {}', 'round')}{candidate}"
    leader = "" if value.get("role") == "LEADING" else field(" server {}", "leader")
    details = field(", in {}", "phase") + field(", epoch {}", "epoch") + field(" ({})", "reason")
    return f"{value.get('role')}{leader}{details}"


def _describe_step(kind: str, value: Mapping[str, Any]) -> str:
    """A completed step of a fault.  Only the kind knows what the fields of its op mean."""
    hosts, starts = [str(host) for host in value.get("hosts") or ()], value.get("step") == "start"
    if kind in KINDS:
        text = KINDS[kind].describe(starts, hosts, value)
    else:
        text = f"{kind} of {join_names(hosts)} {'begins' if starts else 'is over'}"
    trigger = value.get("trigger")
    if starts and isinstance(trigger, dict):
        return f"{text} {describe_trigger(trigger, hosts, value.get('late_ms'))}"
    return text
