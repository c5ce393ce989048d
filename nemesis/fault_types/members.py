"""Members that join and leave.

The model.  A fault of these kinds is what an operator does: its start is a whole procedure, which the controller runs
through the system's own interface (`harness.runs.member_changes`).  The rules:

1.  A change is never undone.  So a fault needs no length, and leaves no server broken.
2.  It has no effect, unless its server is stopped before it is removed (`removed = "returns"`).  That server is down
    until the fault ends, and then starts with its old data.
3.  Removals overlap: it is up to the system to put them in order.  Any other procedure runs alone (`overlaps`).  A
    fault that has to wait for its turn chooses its server then.
4.  A replacement has two hosts: the one that leaves (`@f1.1`), and the one that joins (`@f1.2`).

Example: a spare host replaces the leader, which is left running.

    Fault("f1", "replace-member", 5.0, None, "leader", params={"removed": "running"})
"""

from __future__ import annotations

import random
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, ClassVar

from onethrone.nemesis import target_lists
from onethrone.nemesis.fault_types.backends import MEMBERS
from onethrone.nemesis.fault_types.interface import (
    DefaultUse,
    Effects,
    Fault,
    FaultError,
    FaultTemplate,
    FaultType,
    Param,
    Params,
    Request,
)
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.targets import REMOVED, SPARE, TARGETS, ClusterView

PROCEDURE = "procedure"
"""The `by` of their requests, which no injector gets."""
STOPPED, RUNNING, RETURNS = "stopped", "running", "returns"
SAME = "same"
MIN_VOTERS, VIA = "min_voters", "via"

_JOIN = Param(
    "the new server's initial role; default: what the system's documentation recommends",
    choices=("voter", "learner"),
    optional=True,
)
_REMOVED = Param(
    "what happens to the removed server; default: stopped. With `returns`, it restarts with its old data",
    choices=(STOPPED, RUNNING, RETURNS),
    optional=True,
)
_MIN_VOTERS = Param("the minimum number of voters that must remain", 1, 99, optional=True, whole=True)
_VIA = Param("the server to send the request to first; default: the leader", target=True, optional=True)


class MembershipFaultType(FaultType):
    """A kind that changes the members."""

    adds: ClassVar[bool] = False
    removes: ClassVar[bool] = False

    backends = (MEMBERS,)
    changes_members = True
    default_use = DefaultUse.SPARES
    effect = "-"
    request = {"do": "reconfigure", "by": PROCEDURE}
    not_attached = "Onethrone never changes the membership of an attached cluster"
    hits_services = False

    def leaving(self, hosts: Sequence[str]) -> str:
        """Which of a resolved fault's hosts leaves; empty if none does."""
        return hosts[0] if hosts and self.removes else ""

    def joining(self, hosts: Sequence[str]) -> str:
        """Which of a resolved fault's hosts joins; empty if none does."""
        return hosts[-1] if hosts and self.adds else ""

    def takes_spare(self, fault: Fault) -> bool:
        """Whether the fault uses up the next spare host."""
        return False

    def check_params(self, fault: Fault) -> None:
        terms = target_lists.parse(fault.targets)
        if len(terms) > 1 or not target_lists.one_each(terms):
            raise FaultError("targets", f"{self.name} takes a single server, but {fault.targets!r} selects several")
        asked = target_lists.parse(fault.params.get(VIA, "leader"))
        if len(asked) > 1 or not target_lists.one_each(asked):
            raise FaultError(
                f"params.{VIA}", f"the request goes to a single server, but {fault.params[VIA]!r} selects several"
            )
        if self.removes and terms and terms[0].name in (SPARE, REMOVED):
            raise FaultError("targets", f"a {terms[0].name} server is not a member; try leader or follower")
        if fault.params.get("removed") == RETURNS and fault.for_s is None:
            raise FaultError(
                "for_s", f'removed = "{RETURNS}" needs a duration, because the server returns when the fault ends'
            )

    def aim(
        self, params: Params, hosts: tuple[str, ...], view: ClusterView, rng: random.Random
    ) -> tuple[tuple[str, ...], dict[str, list[str]]]:
        """A reference to a replacement means two hosts.  It is the member that leaves, and the other that joins."""
        if len(view.voters) + self.adds - self.removes < params.get(MIN_VOTERS, 0):
            return (), {}
        return tuple(sorted(hosts, key=lambda host: (host in view.servers) != self.removes)[:1]), {}

    def effects(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]], params: Params) -> Effects:
        return [{"down": list(hosts[:1])}] if params.get("removed") == RETURNS else []

    def requests(
        self,
        fault: Fault,
        hosts: Sequence[str],
        grudge: Mapping[str, Sequence[str]],
        addresses: Mapping[str, Sequence[str]],
    ) -> dict[str, Request]:
        who = {"leaves": self.leaving(hosts), "joins": self.joining(hosts)}
        return {host: {**self.request, "fault": fault.id, **who, **fault.params} for host in hosts[:1]}

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        leaves, joins, fate = self.leaving(hosts), self.joining(hosts), value.get("removed")
        if not begins:
            return f"{leaves} returns with its old data" if fate == RETURNS else f"the {self.noun} is over"
        if not leaves:
            return f"{joins} is added"
        change = f"replaced by {'an empty server on its host' if joins == leaves else joins}" if joins else "removed"
        sequel = ", and left running" if fate == RUNNING else ""
        return f"{leaves} is {'stopped and ' if fate == RETURNS else ''}{change}{sequel}"

    def describe_evidence(self, evidence: Mapping[str, Any]) -> str:
        return f"the voters are now {join_names(evidence['voters'])}"


class AddMember(MembershipFaultType):
    name = "add-member"
    noun = "addition of a member"
    synonyms = ("join", "add-node", "add-server", "scale-up")
    doc = "A new server with no data joins the cluster."
    adds = True
    params = {"join": _JOIN, VIA: _VIA}
    usual_targets = SPARE
    others = (FaultTemplate(name, SPARE),)

    def takes_spare(self, fault: Fault) -> bool:
        return target_lists.names(fault.targets)[:1] == [SPARE]

    def check_params(self, fault: Fault) -> None:
        super().check_params(fault)
        for name in (term.name for term in target_lists.parse(fault.targets)):
            if name in TARGETS and name not in (SPARE, REMOVED):
                raise FaultError("targets", f"{name} is already a member; use {SPARE}, {REMOVED}, a host or @ID")


class RemoveMember(MembershipFaultType):
    name = "remove-member"
    noun = "removal of a member"
    synonyms = ("leave", "remove-node", "remove-server", "scale-down", "decommission")
    doc = "The server is removed from the cluster."
    removes = True
    params = {"removed": _REMOVED, MIN_VOTERS: _MIN_VOTERS, VIA: _VIA}
    usual_targets = "follower"
    others = (FaultTemplate(name, "follower"), FaultTemplate(name, "leader"))


class ReplaceMember(MembershipFaultType):
    name = "replace-member"
    noun = "replacement of a member"
    synonyms = ("replace", "replace-node", "replace-server")
    doc = "The server is removed, and a new server with no data joins."
    adds = removes = True
    params = {
        "join": _JOIN,
        "removed": _REMOVED,
        "onto": Param("the host for the new server; default: spare", choices=(SPARE, SAME), optional=True),
        MIN_VOTERS: _MIN_VOTERS,
        VIA: _VIA,
    }
    usual_targets = "follower"
    others = (FaultTemplate(name, "follower"), FaultTemplate(name, "leader"))

    def takes_spare(self, fault: Fault) -> bool:
        return fault.params.get("onto") != SAME

    def check_params(self, fault: Fault) -> None:
        super().check_params(fault)
        if fault.params.get("onto") == SAME and fault.params.get("removed", STOPPED) != STOPPED:
            raise FaultError(
                "params.removed",
                f'with onto = "{SAME}", the old server must be stopped, because the new one uses its host',
            )

    def aim(
        self, params: Params, hosts: tuple[str, ...], view: ClusterView, rng: random.Random
    ) -> tuple[tuple[str, ...], dict[str, list[str]]]:
        hosts, _ = super().aim(params, hosts, view, rng)
        if params.get("onto") == SAME or not hosts:
            return hosts, {}
        spares = [host for host in view.spares if host not in view.protected]
        return (hosts[0], spares[0]) if spares else (), {}


def overlaps(fault: Fault) -> bool:
    """Whether a change may run beside others that do.

    Otherwise the mistake would be the operator's.  A new server is configured with the members, and may never start if
    they change meanwhile.  Servers that are stopped before their removals may be the quorum that those need.
    """
    return fault.type == RemoveMember.name and fault.params.get("removed") != RETURNS


def spares_needed(faults: Iterable[Fault], servers: int) -> int:
    """The number of spare hosts that these faults need beside so many members.  They are called n4, n5 and so on.

    >>> add, add_n6 = Fault("f1", "add-member", 1.0, None, "spare"), Fault("f2", "add-member", 2.0, None, "n6")
    >>> spares_needed([add, add], 3), spares_needed([add, add_n6], 3)
    (2, 3)
    """
    fault_types = {fault_type.name: fault_type() for fault_type in MembershipFaultType.__subclasses__()}
    used, has_removed = set(range(1, servers + 1)), False
    for fault in (fault for fault in faults if fault.type in fault_types):
        fault_type, host = fault_types[fault.type], target_lists.host_of(fault.targets)
        if host == fault.targets and not fault_type.removes:
            used.add(int(host[1:]))
        elif fault_type.takes_spare(fault) or (host and not fault_type.removes and not has_removed):
            used.add(min(set(range(1, len(used) + 2)) - used))
        has_removed |= fault_type.removes
    return max(used, default=servers) - servers
