"""What happened in a run, in one paragraph: who led, what went wrong, and how the promise broke.

    n3 leads epoch 1; n3 is cut off from n1 and n2; n2 leads epoch 2; n3 still leads epoch 1 without a quorum, ...

It is told from the history alone, in the order of time, up to the first violation of the promise.  In a run with
many groups, it names only the leaders of the group that broke the promise.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from onethrone.checker.history import Op, ordered
from onethrone.checker.plural import plural
from onethrone.checker.results import Violation
from onethrone.checker.verdict import Verdict
from onethrone.nemesis.faults import KINDS
from onethrone.nemesis.formatting import describe_trigger, join_names

TOLD_MAX = 40
"""A longer story is told by its beginning and its end."""


def story(ops: Iterable[Op], verdict: Verdict, promise: str) -> str:
    """The paragraph.  Without a violation of the promise, the story of the whole run."""
    violation = first_violation(verdict, promise)
    group = violation.group if violation is not None else None
    told: list[str] = []
    leads: dict[str, int] = {}
    for op in ordered(ops):
        if violation is not None and op.time > violation.time:
            break
        value = op.value if isinstance(op.value, dict) else {}
        if op.process == "nemesis" and op.type == "ok" and value.get("step") != "arm":
            told.append(fault_in_words(op.f, value))
        elif op.f == "phase" and value.get("phase") in ("everyone", "all"):  # "all" in histories of 0.1
            told.append("everything is healed")
        elif isinstance(op.process, str) and (op.f == "stopped" or (op.f == "state" and value.get("group") == group)):
            told += _throne(op, value, leads)
    if len(told) > TOLD_MAX:
        told = [*told[: TOLD_MAX // 2], f"({plural(len(told) - TOLD_MAX, 'more event')})", *told[-TOLD_MAX // 2 :]]
    if violation is None:
        return "; ".join(told) + "." if told else "Nothing happened."
    told.append(f"and {promise} is broken: {violation.message}")
    return "; ".join(told) + "."


def describe_op(op: Op) -> str:
    """What an op of a server, the nemesis or the controller says, by itself."""
    value = op.value if isinstance(op.value, dict) else {}
    if op.process == "nemesis":
        if op.type == "ok" and value.get("step") != "arm":
            return f"{fault_in_words(op.f, value)} ({value.get('fault')})"
        return f"the {value.get('step')} of {value.get('fault')} ({op.f}) is {_OF_A_FAULT[op.type]}"
    if op.f == "phase":
        return f"the phase {value.get('phase')!r} begins"
    if op.f == "stopped" and value.get("reason"):
        return f"{op.process} stops: {value['reason']}"
    does = {"state": f"is {_state(value)}", "started": "starts", "stopped": "stops"}
    return f"{op.process} {does.get(op.f, f'reports {op.f!r}')}"


_OF_A_FAULT = {"invoke": "ordered", "ok": "done", "fail": "refused", "info": "in doubt"}


def _state(value: Mapping[str, Any]) -> str:
    def field(words: str, name: str) -> str:
        return "" if value.get(name) is None else words.format(value[name])

    vote = value.get("vote")
    if value.get("role") == "LOOKING":
        stands_for = f", and votes for server {vote.get('leader')}" if isinstance(vote, dict) else ""
        return f"LOOKING{field(' in round {}', 'round')}{stands_for}"
    who = "" if value.get("role") == "LEADING" else field(" server {}", "leader")
    details = field(", in {}", "phase") + field(", epoch {}", "epoch") + field(" ({})", "reason")
    return f"{value.get('role')}{who}{details}"


def first_violation(verdict: Verdict, promise: str) -> Violation | None:
    found = [violation for violation in verdict.violations if violation.promise == promise]
    return found[0] if found else None


def _throne(op: Op, value: Mapping[str, Any], leads: dict[str, int]) -> list[str]:
    """A leader is established, or leads no more."""
    host = str(op.process)
    if value.get("role") == "LEADING" and value.get("established") and isinstance(value.get("epoch"), int):
        if leads.get(host) == value["epoch"]:
            return []
        leads[host] = value["epoch"]
        return [f"{host} leads epoch {value['epoch']}"]
    epoch = leads.pop(host, None)
    return [] if epoch is None or op.f == "stopped" else [f"{host} leads epoch {epoch} no more"]


def fault_in_words(name: str, value: Mapping[str, Any]) -> str:
    hosts, begins = [str(host) for host in value.get("hosts") or ()], value.get("step") == "start"
    kind = KINDS.get(name)
    if kind is None:  # the history is of a program with other kinds
        told = f"{name} of {join_names(hosts)} {'begins' if begins else 'is over'}"
    else:
        told = kind.describe(begins, hosts, value)
    trigger = value.get("trigger")
    if not begins or not isinstance(trigger, dict):
        return told
    return f"{told} {describe_trigger(trigger, hosts, value.get('late_ms'))}"
