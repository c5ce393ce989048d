"""Describes a single op of a history in words, for text that has to quote individual events."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from onethrone.checker.facts.clients import APPLICATION_LIST, APPLICATION_READ, APPLICATION_WRITE
from onethrone.checker.history import Op
from onethrone.checker.history.custom import PREFIX, is_custom, note_text
from onethrone.checker.kubelet_op import KubeletOp
from onethrone.checker.vocabulary import ZAB, Vocabulary
from onethrone.harness.report.formatting import as_dict, compact, truncate
from onethrone.harness.timeline.membership import describe_change
from onethrone.harness.timeline.timeline import PHASE_NAMES
from onethrone.harness.timeline.transitions import typed
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.formatting import describe_trigger, join_names

QUOTE_MAX = 90
"""Maximum length of a quoted value, error or note."""

_REQUEST_OUTCOMES = {"invoke": "is sent", "fail": "fails", "info": "has an unknown outcome"}
_APPLICATION_REQUESTS = {APPLICATION_WRITE: "write", APPLICATION_READ: "request", APPLICATION_LIST: "list request"}
_STEP_OUTCOMES = {"invoke": "requested", "ok": "done", "fail": "rejected", "info": "unconfirmed"}


def describe_op(op: Op, words: Vocabulary = ZAB) -> str:
    """Describes any op as a present-tense clause, such as "n1 installs a snapshot"."""
    if isinstance(op.process, int):
        return _describe_request(op)
    if (text := note_text(op)) is not None:
        return describe_note(text)
    return _describe_event(op, words)


def describe_note(text: str) -> str:
    """Returns a clause that quotes a note which a test added to the history."""
    return f'note from the test: "{truncate(text, QUOTE_MAX)}"'


def _describe_request(op: Op) -> str:
    """Describes a client's op, such as "the create 7 on n2 fails (timeout)"."""
    value = "" if op.value is None else f" {truncate(compact(op.value), QUOTE_MAX)}"
    where = ""
    if op.server:
        where = f" on {op.server}"
    elif op.via:
        where = f" {'to' if op.f in _APPLICATION_REQUESTS else 'through'} {truncate(op.via, QUOTE_MAX)}"
    error = f" ({truncate(op.error, QUOTE_MAX)})" if op.error else ""
    name = f"your {op.f.removeprefix(PREFIX)}" if is_custom(op) else f"the {_APPLICATION_REQUESTS.get(op.f, op.f)}"
    if op.type == "ok":
        result = f":{value}" if value else ""
        return f"{name}{where} succeeds{result}"
    return f"{name}{value}{where} {_REQUEST_OUTCOMES[op.type]}{error}"


def _describe_event(op: Op, words: Vocabulary) -> str:
    """Describes an op of the nemesis, the controller, a server or a candidate."""
    value = as_dict(op.value)
    if op.process == "nemesis":
        if op.type == "ok" and value.get("step") != "arm":
            return f"{_describe_step(op.f, value)} ({value.get('fault')})"
        return f"the {value.get('step')} of {value.get('fault')} ({op.f}) is {_STEP_OUTCOMES[op.type]}"
    if op.f in ("phase", "reconfigure", "service-exited", "service-started", "connected", "health"):
        return _describe_controller(op, value)
    if op.f == "kubelet":
        return typed(value, KubeletOp).describe()
    if op.f == "stopped" and value.get("reason"):
        return f"{op.process} stops: {value['reason']}"
    predicates = {"state": f"is {_describe_state(value, words)}", "started": "starts", "stopped": "stops"}
    token = "" if value.get("token") is None else f" with fencing token {value['token']}"
    predicates |= {
        "act": f"works as leader{token}",
        "lead": f"announces that it is the leader{token}",
        "want": "starts competing for the lease",
    }
    predicates["repaired"] = f"has its data restored to the state before fault {value.get('fault')}"
    predicates["promotion-refused"] = f"refuses a promotion because of {value.get('setting')}"
    predicates["snapshot"] = "installs a snapshot"
    predicates["address"] = f"now has the address {value.get('address')}"
    predicates["child-exited"] = f"reports that its child process {value.get('program')} exited"
    predicates["members"] = f"reports the voters {compact(value.get('voters'))}"
    return f"{op.process} {predicates.get(op.f, f'reports {op.f!r}')}"


def _describe_controller(op: Op, value: Mapping[str, Any]) -> str:
    """Describes a controller's op: a membership change, a new phase, or an event of a service."""
    if op.f == "reconfigure":
        return f"{describe_change(str(value.get('action')), str(value.get('host')))} is {_STEP_OUTCOMES[op.type]}"
    if op.f == "phase":
        phase = str(value.get("phase"))
        return f"the next phase begins: {PHASE_NAMES.get(phase, phase)}"
    if op.f == "health":
        results: dict[object, str] = {True: "passes", False: "fails"}
        result = results.get(value.get("passed"), "is not running")
        return f"the health check of {value.get('host')} {result} (status: {value.get('status')})"
    if op.f == "connected":
        return f"{value.get('host')} connects to the service on {value.get('to')}"
    return f"the service {value.get('service')} {'exits' if op.f == 'service-exited' else 'restarts'}"


def _describe_state(value: Mapping[str, Any], words: Vocabulary) -> str:
    """Describes a server's reported state as a phrase that follows "is", with its role and epoch."""

    def field(template: str, name: str) -> str:
        return "" if value.get(name) is None else template.format(value[name])

    vote = value.get("vote")
    if value.get("role") == "LOOKING":
        candidate = f", and votes for server {vote.get('leader')}" if isinstance(vote, dict) else ""
        return f"{words.looking}{field(' in round {}', 'round')}{candidate}"
    leader = "" if value.get("role") == "LEADING" else field(" server {}", "leader")
    details = (field(", in {}", "phase") if words.zab else "") + field(f", {words.epoch} {{}}", "epoch")
    details += field(" ({})", "reason")
    return f"{words.role(value.get('role'))}{leader}{details}"


def _describe_step(fault_type: str, value: Mapping[str, Any]) -> str:
    """Describes a completed start, change or stop of a fault.

    The wording comes from the fault type, because only the type knows what the fields of its ops mean.
    """
    hosts, starts = [str(host) for host in value.get("hosts") or ()], value.get("step") == "start"
    if fault_type in FAULT_TYPES and value.get("step") == "change":
        text = FAULT_TYPES[fault_type].describe_change(hosts)
    elif fault_type in FAULT_TYPES:
        text = FAULT_TYPES[fault_type].describe(starts, hosts, value)
    else:
        text = f"{fault_type} of {join_names(hosts)} {'begins' if starts else 'ends'}"
    trigger = value.get("trigger")
    if starts and isinstance(trigger, dict):
        return f"{text} {describe_trigger(trigger, hosts, value.get('late_ms'))}"
    return text
