"""The faults that make a group gray, and the known limits that cover them (docs/checking.md, "Known limits").

The model.  In a violation's `faults`, each fault that leaves a member or link gray has these fields too:

    class     "skewed clock", "bad disk", "throttled CPU", "one-way cut", "partial partition", "bad port", "bad link"
              "wrong name", "stopped program" or "removed server"
    members   the gray servers;   links   the gray links, each as [sender, receiver]
    role      "leader" if a server that it was aimed at led when it began; otherwise "follower"
    shape, port   as in its op;   until   when it ended, in nanoseconds of the run

A *known limit* (`schema.KnownLimit`) is like pytest's `xfail`.  The rules:

1.  It covers a violation whose `faults` come from `beside`, if it matches a gray fault that had begun when the bound
    ran out.  The run stays valid, and its summary begins with the outage.
2.  It does not cover an outage that goes on for more than the bound after the last such fault has ended.  If only
    the harsh reading does, or that fault was never verified, the run is unknown.
3.  A history from before these rules could list no limit.  So such a violation only makes it unknown.

>>> fault = {"fault": "f1", "f": "flap", "class": "bad link", "links": [["n1", "n2"], ["n2", "n1"]], "role": "leader"}
>>> describe([fault]), to_toml(limit_of(fault | {"shape": "link"}))
('a faulty link n1 <-> n2 (flap f1)', '{ type = "flap", role = "leader", shape = "link" }')
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import msgspec

from onethrone.checker.facts import members, sizes
from onethrone.checker.facts.conditions import Majority, conditions
from onethrone.checker.facts.fact import ON_LINKS, SLOWING, Fact, Uncertainty
from onethrone.checker.facts.faults import Fault
from onethrone.checker.facts.intervals import FOREVER
from onethrone.checker.facts.table import Table
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.results import Reason, Violation
from onethrone.checker.schema import KnownLimit, RunOp
from onethrone.checker.waits import Wait

REMOVED_SERVER = "removed server"
KNOWN_LIMIT = "known-limit"
"""The `explained_by` of a violation that a known limit covers.  The fault that matches is then the first of its
`faults`.
"""

TOO_OLD = Reason("old-history", "this history was recorded before Onethrone checked gray failures")
MAY_BE_LIMIT = Reason(
    "uncertain", "the outage may be a known limit (it is unclear whether that fault was active the whole time)"
)

LINKS_NAMED_MAX = 3
_CLASS_WORDS = {
    "bad disk": "faulty disk",
    "bad link": "faulty link",
    "bad port": "faulty port",
    "one-way cut": "one-way partition",
    "wrong name": "DNS fault",
}
"""What a sentence calls a fault's `class`, where that differs from the value in `results.json`."""
_ON_HOSTS = {
    "program": "stopped program",
    "clock": "skewed clock",
    "disk": "bad disk",
    "data": "bad disk",
    "cpu": "throttled CPU",
}


def uncertainties(table: Table, majority: Majority, since: int, until: int) -> Iterator[Uncertainty]:
    """Applies rule 3 to a span of time, in ns."""
    if majority.gray and table.run.known_limits is None:
        yield Uncertainty(TOO_OLD, ("wait",), since, until)


def beside(table: Table, wait: Wait) -> list[dict[str, Any]]:
    """Returns what was gray beside the majority before the bound of a wait ran out, as a violation's `faults`."""
    span, now = (wait.since, wait.overdue_at + 1), conditions(table, "sure").at(wait.overdue_at)
    if now.majority is None or not now.majority.is_gray:
        return []
    near, gray = now.within_reach(now.majority.hosts), []
    for fault in (fault for fault in table.faults if fault.since < wait.until and wait.since < fault.until):
        effects = [
            fact
            for fact, extent in sizes.large_effects(table.root, fault).items()
            if fact.kind in (*SLOWING, *ON_LINKS, "data") and {fact.host, fact.peer or fact.host} <= near
            if extent.may.overlapping(*span)
        ]
        if effects:
            gray.append(_fields(table, fault, effects))
    return [*gray, *(_removal(table, host, wait.overdue_at) for host in sorted(now.majority.lingering))]


def _fields(table: Table, fault: Fault, effects: list[Fact]) -> dict[str, Any]:
    value, kind = fault.value, min(effects).kind
    links = sorted({(fact.peer, fact.host) for fact in effects if fact.peer})
    if any(fact.kind in ("name", "names") for fact in effects):  # from the host that asked
        name, links = "wrong name", sorted((to, sender) for sender, to in links)
    elif kind == "drops":
        name = "partial partition" if all((to, sender) in links for sender, to in links) else "one-way cut"
    else:
        name = _ON_HOSTS.get(kind, "bad link" if value.port is None else "bad port")
    optional = {
        "members": sorted({fact.host for fact in effects if not fact.peer}),
        "links": [list(link) for link in links],
        "shape": value.shape,
        "port": value.port,
        "until": fault.until if fault.until < FOREVER else None,
    }
    role = _role(table, value.targets or value.hosts, fault.since)
    plain = {"fault": fault.name, "f": fault.f, "hosts": value.hosts, "surely": fault.started is not None}
    return plain | {"class": name, "role": role} | {key: field for key, field in optional.items() if field}


def _removal(table: Table, host: str, time: int) -> dict[str, Any]:
    changes = members.changes(table)
    removals = [op for op in changes.invokes.values() if (op.value.action, op.value.host) == ("remove", host)]
    op = max(removals, key=lambda op: (op.time <= time, op.value.change not in changes.failed, op.time))
    change, role = op.value, _role(table, [host], op.time)
    fault_type = next((fault.f for fault in table.faults if fault.name == change.fault), op.f)
    plain = {"fault": change.fault or change.change, "f": fault_type, "hosts": [host], "surely": True}
    return plain | {"class": REMOVED_SERVER, "role": role, "members": [host], "change": change.change}


def _role(table: Table, hosts: Iterable[str], time: int) -> str:
    leading = table.when("leads", "established", of=frozenset(hosts)).recorded
    return "leader" if leading.touches(time, time) else "follower"


def describe(faults: Iterable[Mapping[str, Any]], briefly: bool = False) -> str:
    """Names the gray ones among a violation's `faults`.  `briefly` names only the first, for a headline."""
    gray = [fault for fault in faults if "class" in fault]
    if briefly and gray:
        return _name(gray[0], 1)
    names = [f"{_name(one, LINKS_NAMED_MAX)} ({one['f']} {one['fault']})" for one in gray]
    return join_with_and(names) or "a gray failure"


def _name(fault: Mapping[str, Any], links_max: int) -> str:
    if fault["class"] == REMOVED_SERVER:
        return f"the removed server {join_with_and(fault['members'])} still running"
    return f"a {_CLASS_WORDS.get(fault['class'], fault['class'])} {_place(fault, links_max)}"


def _place(fault: Mapping[str, Any], links_max: int) -> str:
    port = f"{fault['port']} " if "port" in fault else ""
    if "members" in fault:
        return f"on {join_with_and(fault['members'])}"
    links = {tuple(link) for link in fault["links"]}
    arrows = [f"{a} {'<->' if (b, a) in links else '->'} {b}" for a, b in sorted(links) if a < b or (b, a) not in links]
    if len(arrows) <= links_max:
        return f"{port}on {', '.join(arrows)}" if port else ", ".join(arrows)
    common = set.intersection(*map(set, links))
    return f"{port}at {min(common)}" if common else f"{port}on {plural(len(arrows), 'link')}"


def limit_of(fault: Mapping[str, Any]) -> KnownLimit:
    """Returns the limit that would match a gray fault of a violation."""
    return KnownLimit(fault["f"], fault["role"], fault.get("shape", ""), fault.get("port"))


def name_limit(outage: Violation) -> str:
    """Names the known limit that covers an outage: "partition (deaf) on the leader"."""
    limit = limit_of(outage.faults[0])
    details = ", ".join(filter(None, [limit.shape, f"port {limit.port}" if limit.port else ""]))
    fault_type = f"{limit.type} ({details})" if details else limit.type
    return f"{fault_type} on {'the' if limit.role == 'leader' else 'a'} {limit.role}"


def to_toml(limit: KnownLimit) -> str:
    """Returns a limit as an item of `known_limits`, in a plan or a system file."""
    # Not `to_builtins`, which would write the history's key `kind`.
    fields = {key: value for key, value in msgspec.structs.asdict(limit).items() if value not in ("", None)}
    return "{ " + ", ".join(f"{key} = {msgspec.json.encode(value).decode()}" for key, value in fields.items()) + " }"


def apply_limits(outage: Violation, run: RunOp) -> bool:
    """Returns whether a known limit covers an outage, and marks it so.  Otherwise its message gets the line to add."""
    gray = [fault for fault in outage.faults if "class" in fault]
    listed = _listed(outage, run)
    if any(_covers(fault, outage) for fault in listed):
        if unlisted := [fault for fault in gray if fault not in listed]:
            outage.message += f"; no known limit covers {describe(unlisted)}"
        outage.explained_by = KNOWN_LIMIT
        outage.faults = [*listed, *(fault for fault in outage.faults if fault not in listed)]
    elif gray and not listed:
        line = f"known_limits = [{to_toml(limit_of(gray[0]))}]"
        outage.message += (
            f"; to accept this outage as a known limit, add this line at the top of the plan or system file: {line}"
        )
    return outage.explained_by == KNOWN_LIMIT


def uncertainty_of_limits(outage: Violation, run: RunOp, harsh_until: int) -> Reason | None:
    """Applies rule 2 to an outage that may have lasted until this time, in ns."""
    covering = [fault for fault in _listed(outage, run) if _covers(fault, outage)]
    is_sure = any(fault["surely"] and _covers(fault, outage, harsh_until) for fault in covering)
    return MAY_BE_LIMIT if covering and not is_sure else None


def _listed(outage: Violation, run: RunOp) -> list[dict[str, Any]]:
    return [fault for fault in outage.faults if "class" in fault and limit_of(fault) in (run.known_limits or ())]


def _covers(fault: Mapping[str, Any], outage: Violation, until: int = 0) -> bool:
    ended: int = fault.get("until", FOREVER)
    return max(until, outage.until or 0) - ended <= outage.numbers["deadline_s"] * 1e9
