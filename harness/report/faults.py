"""Presents a run's faults in the report: as text, as table rows, and as data for the timeline."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from onethrone.checker.text.plural import plural
from onethrone.harness.report.formatting import US, compact, format_field, truncate, visible
from onethrone.harness.results.timeline.timeline import InjectedFault, Timeline
from onethrone.nemesis.extensions import plugins_naming
from onethrone.nemesis.fault_types.delay import Delay
from onethrone.nemesis.fault_types.interface import STYLES, on_port
from onethrone.nemesis.faults import (
    FAULT_TYPES,
    describe_changes,
    describe_measurements,
    fault_type_noun,
    fault_types_of,
    is_refusal,
)
from onethrone.nemesis.formatting import describe_trigger, join_names

LINKS_NAMED_MAX = 5
"""Maximum number of hosts whose links a description lists. Above that, it counts the links."""
EVIDENCE_MAX = 400
"""Maximum length of one host's evidence, in characters."""


def style(fault: InjectedFault) -> str:
    """Returns how the timeline draws the fault: "partition", "down", "paused", "clock", "poor" or "other"."""
    if fault.type in FAULT_TYPES:
        return FAULT_TYPES[fault.type].style
    return next((STYLES[name] for effect in fault.effects for name in effect if name in STYLES), "other")


def sides(fault: InjectedFault) -> tuple[list[str], list[str]] | None:
    """Returns the isolated hosts and the hosts that they are isolated from, for a clean two-sided partition.

    Returns None unless the fault blocks all links between two sides in both directions, and no other links.
    """
    links = {(host, peer) for host, peers in fault.links.items() for peer in peers}
    if style(fault) != "partition" or not links:
        return None
    larger = max(fault.links.values(), key=len)
    smaller = fault.links.get(larger[0], [])
    if links != {link for a in smaller for b in larger for link in ((a, b), (b, a))}:
        return None
    is_reversed = fault.shape == "from-store" and sorted(larger) == sorted(fault.targets)
    return (larger, smaller) if is_reversed else (smaller, larger)


def describe_isolation(fault: InjectedFault) -> str:
    """Returns a clause such as `n3 is isolated from n1 and n2`, or "" if the fault has no two sides."""
    if (both := sides(fault)) is None:
        return ""
    smaller, larger = both
    if is_refusal(fault.type):
        verb = "gets connection resets from" if len(smaller) == 1 else "get connection resets from"
    else:
        verb = "is isolated from" if len(smaller) == 1 else "are isolated from"
    return f"{join_names(smaller)} {verb} {join_names(larger)}{on_port(fault.parameters)}"


def fault_name(fault: InjectedFault) -> str:
    """Returns the fault's type and targets, such as `kill of n1` or `packet loss at n1 and n2`."""
    if fault.type in FAULT_TYPES and FAULT_TYPES[fault.type].changes_members and fault.targets:
        return f"{fault_noun(fault)} of {' by '.join(fault.targets)}"
    effect = FAULT_TYPES[fault.type].effect if fault.type in FAULT_TYPES else ""
    preposition = {"degraded": "at", "clock": "on", "disk": "on", "names": "on"}.get(effect, "of")
    if fault.parameters.get("corrupts") or fault.parameters.get("process"):
        preposition = "on"
    return fault_noun(fault) + (f" {preposition} {join_names(fault.targets)}" if fault.targets else "")


def fault_noun(fault: InjectedFault) -> str:
    """Returns the noun for the fault in a sentence, such as `kill`, `clock jump` or `packet loss`."""
    if change := fault.parameters.get("change"):
        return f"{fault.type.replace('-', ' ')} {change}"
    noun = fault_type_noun(fault.type).removesuffix(" of a member")
    if program := fault.parameters.get("process"):
        noun += f" of {program}"
    if port := fault.parameters.get("port"):
        noun += f" (port {port})"
    return noun


def summarize_fault(fault: InjectedFault) -> str:
    """Returns a short label for the fault: `partition: n3 is isolated from n1 and n2`, or `kill of n1`."""
    if isolation := describe_isolation(fault):
        return f"{fault_type_noun(fault.type)}: {isolation}"
    return fault_name(fault)


def describe_fault(fault: InjectedFault) -> str:
    """Describes the fault in full on one line: its name, how it was aimed, and what it affected.

    For example: `partition of n4 (shape: isolate, target: leader): n4 is isolated from n1 and n2`.
    """
    name, is_partition = fault_name(fault) + _choices(fault), style(fault) == "partition"
    is_partition = is_partition or any("drops" in effect for effect in fault.effects)
    verb = "receives nothing from" if is_partition else "has a degraded link from"
    port = on_port(fault.parameters)
    links = [f"{host} {verb} {join_names(peers)}{port}" for host, peers in fault.links.items() if peers]
    if describe_isolation(fault):
        return f"{name}: {describe_isolation(fault)}"
    if len(links) > LINKS_NAMED_MAX:
        link_count = plural(sum(map(len, fault.links.values())), "link")
        return f"{name}: {link_count} {'blocked' if is_partition else 'degraded'}{port}"
    details = "; ".join(links) or _changes(fault)
    return f"{name}: {details}" if details else name


def describe_latency(timeline: Timeline) -> str:
    """Describes the network latency that was added for the whole run, as requested and as measured.

    Returns "" if no latency was added.
    """
    if not (asked := timeline.run and timeline.run.latency):
        return ""
    jitter = f" ± {asked['jitter_ms']:g}" if asked.get("jitter_ms") else ""
    measured = describe_measurements(Delay.name, timeline.end.latency if timeline.end else {})
    measurement = f"; measured on {measured}" if measured else ""
    return visible(f"{asked.get('delay_ms', 0):g}{jitter} ms{measurement}")


def fault_type_descriptions(timeline: Timeline) -> dict[str, str]:
    """Maps each fault type in the run to its description. Unknown types are left out."""
    fault_types = {fault.type for fault in timeline.faults.values()}
    return {
        name: fault_type.doc
        for name, fault_type in fault_types_of(plugins_naming(fault_types)).items()
        if name in fault_types
    }


def fault_row(fault: InjectedFault) -> dict[str, Any]:
    """Returns the fault's row for the report's fault table."""
    armed = fault.outcome == "armed"
    return {
        "id": visible(fault.id),
        "type": visible(fault.type),
        "style": style(fault),
        "name": visible(summarize_fault(fault)),
        "index": fault.op,
        "hosts": [visible(host) for host in fault.hosts],
        "links": [(visible(host), [visible(peer) for peer in peers]) for host, peers in fault.links.items()],
        "aim": visible(_aim(fault)),
        "parameters": visible(_changes(fault)) or _parameters(fault),
        "requested": fault.requested,
        "started": fault.started,
        "stop_requested": fault.stop_requested,
        "stopped": fault.stopped,
        "outcome": "failed" if armed else fault.outcome,
        "error": visible(fault.error or ("the run ended before the fault's trigger fired" if armed else "")),
        "evidence": _evidence(fault.evidence),
        "stop_evidence": _evidence(fault.stop_evidence),
        "packets": fault.packets,
        "measured": visible(truncate(describe_measurements(fault.type, fault.stop_evidence), EVIDENCE_MAX)),
        "changes": fault.changes,
    }


def fault_data(fault: InjectedFault, timeline: Timeline, lane_of: Mapping[str, int]) -> dict[str, Any]:
    """Returns the data that the timeline needs to draw a fault. Hosts are given as lane numbers.

    The key `t` has four times in microseconds: start requested, start verified, stop requested, and stop verified.
    """
    starts = [fault.since if time is None else time for time in (fault.requested, fault.started)]
    stops = [timeline.now if time is None else time for time in (fault.stop_requested, fault.stopped)]
    names = [summarize_fault(fault), fault_name(fault), fault_noun(fault)]  # the longest first
    return {
        "id": visible(fault.id),
        "type": visible(fault.type),
        "style": style(fault),
        "parameters": _parameters(fault),
        "description": visible(describe_fault(fault)),
        "names": [visible(name) for name in dict.fromkeys(names)],
        "i": fault.op,
        "t": [time // US for time in starts + stops],
        "hosts": [lane_of[host] for host in affected_hosts(fault) if host in lane_of],
    }


def _aim(fault: InjectedFault) -> str:
    """Describes the fault's targets, shape and trigger, such as `n4 (shape: isolate, target: leader)`."""
    if fault.outcome == "armed":
        return f'waits for "{fault.awaits}"'
    return (", ".join(fault.targets) + _choices(fault)).strip()


def _choices(fault: InjectedFault) -> str:
    """Returns a suffix with the fault's shape, target role and trigger, or "" if it has none of them."""
    choices = [f"{name}: {value}" for name, value in (("shape", fault.shape), ("target", fault.aimed_at)) if value]
    trigger = f", {describe_trigger(fault.trigger, fault.targets, fault.late_ms)}" if fault.trigger else ""
    return (f" ({', '.join(choices)})" if choices else "") + trigger


def _changes(fault: InjectedFault) -> str:
    """Describes what the fault changed according to its evidence, truncated to `EVIDENCE_MAX` characters."""
    return truncate(describe_changes(fault.type, fault.evidence), EVIDENCE_MAX)


def _parameters(fault: InjectedFault) -> str:
    """Returns the fault's parameters as a comma-separated list, without the internal ones."""
    stated = {name: value for name, value in fault.parameters.items() if value is not None}
    stated.pop("runs_ordinarily", None)  # This is for the checker, and follows from `change`.
    stated.pop("corrupts", None)  # This and the next three follow from the fault type.
    stated.pop("cuts_clients", None)
    stated.pop("is_load", None)
    stated.pop("lookups", None)
    return ", ".join(" ".join(format_field(*field)) for field in stated.items())


def _evidence(by_host: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Returns (host, evidence as one line of truncated JSON) for each host, sorted by host."""
    return [(visible(host), truncate(compact(by_host[host]), EVIDENCE_MAX)) for host in sorted(by_host)]


def affected_hosts(fault: InjectedFault) -> list[str]:
    """Returns the hosts that the fault was injected on, and the hosts that its effects name."""
    in_effects = [hosts for effect in fault.effects for hosts in effect.values() if isinstance(hosts, list | dict)]
    return list(dict.fromkeys(str(host) for hosts in (fault.hosts, fault.links, *in_effects) for host in hosts))
