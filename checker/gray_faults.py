"""The faults that make a group gray, and the known limits that cover them (docs/judging.md, "Known limits").

The model.  In a violation's `faults`, each fault that leaves a member or link gray has these fields too:

    class     "skewed clock", "bad disk", "throttled CPU", "one-way cut", "partial partition", "bad port", "bad link"
              "wrong name" or "removed server"
    members   the gray servers;   links   the gray links, each as [sender, receiver]
    role      "leader" if a server that it was aimed at led when it began; otherwise "follower"
    shape, port   as in its op;   until   when it ended, in nanoseconds of the run

A *known limit* (`schema.KnownLimit`) is like pytest's `xfail`.  The rules:

1.  It covers a violation whose `faults` come from `with_gray`, if it matches a gray fault that had begun when the bound
    ran out.  The run stays valid, and its summary begins with the outage.
2.  It does not cover an outage that goes on for more than the bound after the last such fault has ended.
3.  A history from before these rules could list no limit.  So such a violation only makes it unknown.

>>> fault = {"fault": "f1", "f": "flap", "class": "bad link", "links": [["n1", "n2"], ["n2", "n1"]], "role": "leader"}
>>> describe([fault]), to_toml(limit_of(fault | {"shape": "link"}))
('a bad link n1 <-> n2 (flap f1)', '{ kind = "flap", role = "leader", shape = "link" }')
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

import msgspec

from onethrone.checker.fault_effects import Effects
from onethrone.checker.fault_state import ActiveFault
from onethrone.checker.intervals import FOREVER
from onethrone.checker.member_record import REMOVED_SERVER, Removal
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.results import Reason, Result, Violation, withdrawn
from onethrone.checker.schema import KnownLimit, RunOp

KNOWN_LIMIT = "known-limit"
"""The `excuse` of a violation that a known limit covers.  The fault that matches is then the first of its `faults`."""

TOO_OLD = Reason("old-history", "this history is from before gray faults were judged")

LINKS_NAMED_MAX = 3
_ON_HOSTS = {"clock": "skewed clock", "disk": "bad disk", "data": "bad disk", "cpu": "throttled CPU"}


class GrayFault(NamedTuple):
    """A fault that leaves a member or link gray, with those of its `effects` that do."""

    fault: ActiveFault
    effects: int
    leaders: tuple[str, ...]
    """The servers that led when it began."""

    def is_active(self, since: int, until: int) -> bool:
        """Whether it was active at some time between these, in ns."""
        return self.fault.since <= until and self.fault.until >= since

    def fields(self, layout: Effects) -> dict[str, Any]:
        """Returns it as one of a violation's `faults`."""
        fault, value, effects = self.fault, self.fault.value, layout.to_tuples(self.effects)
        links = sorted({(effect[2], effect[1]) for effect in effects if len(effect) == 3})
        if fault.has_names:  # from the host that asked
            name, links = "wrong name", sorted((to, sender) for sender, to in links)
        elif (kind := min(effects)[0]) == "drops":
            name = "partial partition" if all((to, sender) in links for sender, to in links) else "one-way cut"
        else:
            name = _ON_HOSTS.get(kind, "bad link" if value.port is None else "bad port")
        optional = {
            "members": sorted({effect[1] for effect in effects if len(effect) == 2}),
            "links": [list(link) for link in links],
            "shape": value.shape,
            "port": value.port,
            "until": fault.until != FOREVER and fault.until,
        }
        role = "follower" if set(value.targets or fault.hosts).isdisjoint(self.leaders) else "leader"
        plain = {"fault": value.fault, "f": fault.f, "hosts": fault.hosts, "surely": True, "class": name, "role": role}
        return plain | {key: field for key, field in optional.items() if field}


Gray = GrayFault | Removal
"""What can be gray beside a healthy majority."""


def with_gray(
    faults: list[dict[str, Any]], gray: Iterable[Gray], layout: Effects, since: int, overdue_at: int
) -> list[dict[str, Any]]:
    """Returns a violation's `faults`, led by the `gray` ones that were active between these times, in ns."""
    culprits = [one.fields(layout) for one in gray if one.is_active(since, overdue_at)]
    names = {culprit["fault"] for culprit in culprits}
    return [*culprits, *(fault for fault in faults if fault["fault"] not in names)]


def describe(faults: Iterable[Mapping[str, Any]], briefly: bool = False) -> str:
    """Names the gray ones among a violation's `faults`.  `briefly` names only the first, for a headline."""
    gray = [fault for fault in faults if "class" in fault]
    if briefly and gray:
        return f"a {gray[0]['class']} {_place(gray[0], 1)}"
    names = [f"a {one['class']} {_place(one, LINKS_NAMED_MAX)} ({one['f']} {one['fault']})" for one in gray]
    return join_with_and(names) or "a gray fault"


def _place(fault: Mapping[str, Any], links_max: int) -> str:
    port = f"{fault['port']} " if "port" in fault else ""
    if "members" in fault:
        return f"on {join_with_and(fault['members'])}"
    links = {tuple(link) for link in fault["links"]}
    arrows = [f"{a} {'<->' if (b, a) in links else '->'} {b}" for a, b in sorted(links) if a < b or (b, a) not in links]
    if len(arrows) <= links_max:
        return port + ", ".join(arrows)
    common = set.intersection(*map(set, links))
    return f"{port}at {min(common)}" if common else f"{port}on {plural(len(arrows), 'link')}"


def limit_of(fault: Mapping[str, Any]) -> KnownLimit:
    """Returns the limit that would match a gray fault of a violation."""
    return KnownLimit(fault["f"], fault["role"], fault.get("shape", ""), fault.get("port"))


def name_limit(outage: Violation) -> str:
    """Names the known limit that covers an outage: "partition (deaf) of the leader"."""
    limit = limit_of(outage.faults[0])
    details = ", ".join(filter(None, [limit.shape, f"port {limit.port}" if limit.port else ""]))
    return f"{limit.kind}{f' ({details})' * bool(details)} of {'the' if limit.role == 'leader' else 'a'} {limit.role}"


def to_toml(limit: KnownLimit) -> str:
    """Returns a limit as an item of `known_limits`, in a plan or a system file."""
    fields = msgspec.to_builtins(limit)
    return "{ " + ", ".join(f"{key} = {msgspec.json.encode(value).decode()}" for key, value in fields.items()) + " }"


def apply_limits(result: Result, run: RunOp) -> None:
    """Moves the violations that a known limit covers to `result.known_limits`.  The others get the line to add."""
    standing = []
    for violation in result.violations:
        gray = [fault for fault in violation.faults if "class" in fault]
        listed = [fault for fault in gray if limit_of(fault) in (run.known_limits or ())]
        if run.known_limits is None and any(fault["class"] != REMOVED_SERVER for fault in gray):
            result.unknown = [*result.unknown, withdrawn(violation, TOO_OLD)]
        elif any(_covers(fault.get("until", FOREVER), violation) for fault in listed):
            unlisted = [fault for fault in gray if fault not in listed]
            violation.message += f"; no known limit lists {describe(unlisted)}" if unlisted else ""
            violation.excuse = KNOWN_LIMIT
            violation.faults = [*listed, *(fault for fault in violation.faults if fault not in listed)]
            result.known_limits = [*result.known_limits, violation]
        else:
            if gray and not listed:
                line = f"known_limits = [{to_toml(limit_of(gray[0]))}]"
                violation.message += f"; if you accept that, add this at the top of the plan or the system file: {line}"
            standing.append(violation)
    if len(standing) < len(result.violations):
        result.violations = standing
        if not standing:
            if result.more_violations:
                result.unknown = [*result.unknown, Reason("too-many", "there were too many outages to judge them all")]
            result.valid, result.more_violations = "unknown" if result.unknown else True, 0


def _covers(ended: int, violation: Violation) -> bool:
    return (violation.until or 0) - ended <= violation.numbers["bound_s"] * 1e9
