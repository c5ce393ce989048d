"""Finds the faults of a schedule that are impossible because of earlier membership changes.

We go through the faults in order, and assume that every change succeeds. A server is identified by its host, or only as
"the server that f2 picked". It is a *spare*, a *member*, *removed*, or *unknown*: once the leader has been removed, it
is not known before the run whether n1 is still a member. The rules:

1.  Only a member can be removed or replaced, and the last member cannot be removed.
2.  A member cannot be added, and no server can join on a host that a permanent fault keeps down.
3.  The targets `spare` and `removed` need such a host. A spare host has no server to kill or pause.
4.  Anything is allowed for a server whose status is unknown.
5.  A reduced schedule (`Schedule.only`) also drops the faults that depend on a dropped change. It keeps `VOTERS_MIN`
    voters, or as few as the original ever had, because a cluster of two would fail for unrelated reasons.

Example: n4 is removed before it is added.

    >>> faults = [FaultSpec("f1", "remove-member", 1.0, None, "n4"), FaultSpec("f2", "add-member", 2.0, None, "spare")]
    >>> impossible(faults, 3)
    {'f1': 'n4 is a spare host, and no earlier fault adds it to the cluster'}
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from onethrone.nemesis import target_lists
from onethrone.nemesis.fault_types.members import MembershipFaultType, spares_needed
from onethrone.nemesis.faults import FAULT_TYPES, FaultSpec
from onethrone.nemesis.formatting import count
from onethrone.nemesis.targets import REMOVED, SPARE

VOTERS_MIN = 3
_MEMBER, _UNKNOWN = "member", "unknown"
_CHOSEN = "@"
"""The prefix of the name of a server that is identified only by the fault that picked it."""


def impossible(
    faults: Sequence[FaultSpec],
    servers: int,
    hosts: Sequence[str] = (),
    voters_min: int = 1,
    services: Sequence[str] = (),
) -> dict[str, str]:
    """Maps the id of each impossible fault to the reason. Later faults are checked as if it were left out.

    Args:
        faults: In the order of their starts.
        servers: The number of members at the start.
        hosts: All hosts, with the spares last.  By default those of a lab.
        voters_min: The number of members that a removal must leave.
        services: The hosts of services, which are never members.
    """
    lab = [f"n{number}" for number in range(1, servers + spares_needed(faults, servers) + 1)]
    tracker = _MembershipTracker(hosts or lab, servers, voters_min, services)
    return {fault.id: why for fault in faults if (why := tracker.take(fault))}


def voters_to_keep(faults: Sequence[FaultSpec], servers: int) -> int:
    """Returns how many voters a reduced schedule must keep: the fewest that the faults leave, from 1 to 3."""
    fewest = voters = servers
    for fault_type in filter(None, map(_membership_fault_type, faults)):
        voters += fault_type.size_change
        fewest = min(fewest, voters)
    return max(1, min(VOTERS_MIN, fewest))


def lost_with(faults: Sequence[FaultSpec], kept: Collection[str]) -> set[str]:
    """Returns the ids of the `kept` faults that refer to the new server or the freed host of a dropped change."""
    gone = {fault.id: _membership_fault_type(fault) for fault in faults if fault.id not in kept}
    lost = set()
    for fault in (fault for fault in faults if fault.id in kept):
        own = _membership_fault_type(fault)
        for reference in filter(
            None, (target_lists.reference_of(term.name) for term in target_lists.parse(fault.targets))
        ):
            fault_type = gone.get(reference.fault)
            if fault_type and (
                (own and not own.removes) or (fault_type.adds and (not fault_type.removes or reference.position == 2))
            ):
                lost.add(fault.id)
    return lost


def _membership_fault_type(fault: FaultSpec) -> MembershipFaultType | None:
    """Returns the fault's type if the fault is a membership change, and otherwise None."""
    fault_type = FAULT_TYPES.get(fault.type)
    return fault_type if isinstance(fault_type, MembershipFaultType) else None


def _stops_server(fault: FaultSpec) -> bool:
    """Returns True if the fault's type takes a server down or pauses it."""
    return FAULT_TYPES[fault.type].effect in ("down", "paused")


class _MembershipTracker:
    """Tracks each server's membership status while the faults of a schedule are applied in order."""

    def __init__(self, hosts: Sequence[str], servers: int, voters_min: int, services: Sequence[str]) -> None:
        self._status = {host: _MEMBER if index < servers else SPARE for index, host in enumerate(hosts)}
        self._status |= dict.fromkeys(services, _UNKNOWN)
        self._aimed: dict[str, list[str]] = {}
        self._held: dict[str, str] = {}
        """By server, the permanent fault that keeps it from running."""
        self._count, self._removed, self._voters_min = servers, 0, voters_min

    def take(self, fault: FaultSpec) -> str | None:
        """Applies the fault to the tracked membership and returns None, or returns why the fault is impossible."""
        names = [term.name for term in target_lists.parse(fault.targets)]
        if SPARE in names and not self._having(SPARE):
            return "no spare host is left"
        if REMOVED in names and self._removed <= 0:
            return "no removed server is available at that point in the schedule"
        servers = [server for index, name in enumerate(names) for server in self._servers(name, f"{fault.id}.{index}")]
        fault_type = _membership_fault_type(fault)
        if fault_type:  # a reference to a replacement has two hosts, so keep the host that this change applies to
            servers.sort(key=lambda server: (self._status.get(server) == REMOVED) == fault_type.removes)
            servers = servers[:1]
        if why := self._refusal(fault, fault_type, servers):
            return why
        if fault_type and servers:
            servers = self._change(fault, fault_type, servers[0])
        if fault.for_s is None and _stops_server(fault):
            self._held |= dict.fromkeys(servers, fault.id)
        self._aimed[fault.id] = servers
        return None

    def _having(self, status: str) -> list[str]:
        """Returns the servers that have this status."""
        return [server for server, own in self._status.items() if own == status]

    def _servers(self, name: str, choice: str) -> list[str]:
        """Returns the servers that one name in a target list selects.

        A server that is not known before the run gets a placeholder name built from `choice`. For a role, the
        placeholder is recorded as a member.
        """
        if reference := target_lists.reference_of(name):
            servers = self._aimed.get(reference.fault, [])
            servers = servers[reference.position - 1 : reference.position] if reference.position else servers
            return servers or [_CHOSEN + choice]
        if name == SPARE:
            return self._having(SPARE)[:1]
        if name == REMOVED:
            return self._having(REMOVED)[-1:] or [_CHOSEN + choice]
        if host := target_lists.host_of(name):
            return [host]
        self._status[_CHOSEN + choice] = _MEMBER
        return [_CHOSEN + choice]

    def _refusal(self, fault: FaultSpec, fault_type: MembershipFaultType | None, servers: Sequence[str]) -> str | None:
        """Returns why the fault is impossible on these servers, or None. `fault_type` is set for membership changes."""
        needs_server = fault_type.removes if fault_type else _stops_server(fault)
        for server in servers:
            status, name = self._status.get(server), fault.targets if server.startswith(_CHOSEN) else server
            if status is None and target_lists.name_of(server) == server:
                return f"there is no host {server}"
            if needs_server and status == SPARE:
                return f"{name} is a spare host, and no earlier fault adds it to the cluster"
            if fault_type and status == (REMOVED if fault_type.removes else _MEMBER):
                return f"{name} was already removed" if fault_type.removes else f"{name} is already a member"
            if (
                fault_type
                and fault_type.adds
                and not fault_type.takes_spare(fault)
                and (holder := self._held.get(server))
            ):
                return (
                    f"no server can start on {name} while {holder} is active; give {holder} a duration, "
                    "or use a spare host"
                )
        return self._size_refusal(fault, fault_type) if fault_type else None

    def _size_refusal(self, fault: FaultSpec, fault_type: MembershipFaultType) -> str | None:
        """Returns why too few members or spare hosts are left for a membership change, or None if enough are."""
        if not fault_type.adds and self._count <= self._voters_min:
            left = self._count - 1
            return f"it would leave only {count(left, 'member')}" if left else "it would remove the last member"
        if fault_type.takes_spare(fault) and not self._having(SPARE):
            return "no spare host is left"
        return None

    def _change(self, fault: FaultSpec, fault_type: MembershipFaultType, server: str) -> list[str]:
        """Applies a membership change, and returns its hosts: the host that leaves, then the host that joins."""
        joiner = self._having(SPARE)[0] if fault_type.takes_spare(fault) else server
        self._count += fault_type.size_change
        if fault_type.removes:
            self._removed += 1
        if fault_type.adds and self._status.get(joiner) != SPARE:  # it reuses the host of a removed server
            self._removed -= 1
        if fault_type.removes and (not fault_type.adds or joiner != server):
            self._set(server, REMOVED, _MEMBER)
        if fault_type.adds:
            self._set(
                joiner, _MEMBER, "" if fault_type.removes or self._status.get(joiner) in (SPARE, REMOVED) else REMOVED
            )
        return list(dict.fromkeys([server, joiner]))

    def _set(self, server: str, status: str, now_uncertain: str) -> None:
        """Sets a server's status. Possible aliases of it that have the status `now_uncertain` become unknown."""
        for other in self._having(now_uncertain):
            if server.startswith(_CHOSEN) or other.startswith(_CHOSEN):
                self._status[other] = _UNKNOWN
        self._status.pop(server, None)  # the one that was removed last comes last
        self._status[server] = status
