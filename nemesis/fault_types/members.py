"""Membership changes: servers join and leave the cluster.

These faults imitate an operator. Starting one runs a whole procedure, which the controller carries out through the
system's own interface (`harness.runs.member_changes`). The rules:

1.  A change is never undone, so the fault needs no duration, and leaves no server broken.
2.  A change has no `effects`, unless the server is stopped before its removal (`removed = "returns"`). That server is
    down until the fault ends, and then restarts with its old data.
3.  Removals may overlap, and the system must put them in order. Any other procedure runs alone (`overlaps`). A fault
    that has to wait for its turn picks its server when its turn comes.
4.  A replacement has two hosts: the host that leaves (`@f1.1`), and the host that joins (`@f1.2`).

Example: a spare host replaces the leader, which is left running.

    FaultSpec("f1", "replace-member", 5.0, None, "leader", params={"removed": "running"})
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
    FaultError,
    FaultSpec,
    FaultTemplate,
    FaultType,
    Param,
    Params,
    Request,
)
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.targets import REMOVED, SPARE, TARGETS, ClusterView

PROCEDURE = "procedure"
"""The `by` of a membership request, which the controller executes instead of an injector."""
STOPPED, RUNNING, RETURNS = "stopped", "running", "returns"
SAME = "same"
MIN_VOTERS, VIA = "min_voters", "via"

_JOIN = Param(
    "the new server's initial role; default: what the system's documentation recommends",
    choices=("voter", "learner"),
    optional=True,
)
_REMOVED = Param(
    "whether the removed server is stopped (the default), keeps running, or returns by restarting with its old data",
    choices=(STOPPED, RUNNING, RETURNS),
    optional=True,
)
_MIN_VOTERS = Param("the minimum number of voters that must remain", 1, 99, optional=True, whole=True)
_VIA = Param("the server to send the request to first; default: the leader", target=True, optional=True)


class MembershipFaultType(FaultType):
    """The base class of the fault types that add, remove or replace a member."""

    adds: ClassVar[bool] = False
    removes: ClassVar[bool] = False

    backends = (MEMBERS,)
    changes_members = True
    default_use = DefaultUse.SPARES
    effect = "-"
    request = {"do": "reconfigure", "by": PROCEDURE}
    needs_own_server = "Onethrone never changes the membership of an attached cluster"
    hits_services = False

    @property
    def size_change(self) -> int:
        """The change in the number of members: 1, -1, or 0 for a replacement."""
        if self.adds == self.removes:
            return 0
        return 1 if self.adds else -1

    def leaving(self, hosts: Sequence[str]) -> str:
        """Returns the host of a resolved fault that leaves the cluster, or "" if no host leaves."""
        return hosts[0] if hosts and self.removes else ""

    def joining(self, hosts: Sequence[str]) -> str:
        """Returns the host of a resolved fault that joins the cluster, or "" if no host joins."""
        return hosts[-1] if hosts and self.adds else ""

    def takes_spare(self, fault: FaultSpec) -> bool:
        """Returns True if the fault uses up the next spare host."""
        return False

    def check_params(self, fault: FaultSpec) -> None:
        """Raises FaultError unless the target and `via` each select one suitable server, and the duration fits."""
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
        """Returns the one host to add or remove, or no host if fewer than `min_voters` would remain. No grudge."""
        if len(view.voters) + self.size_change < params.get(MIN_VOTERS, 0):
            return (), {}
        # A reference to a replacement has two hosts. A removal takes the member, and an addition takes the other host.
        return tuple(sorted(hosts, key=lambda host: (host in view.servers) != self.removes)[:1]), {}

    def effects(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]], params: Params) -> Effects:
        return [{"down": list(hosts[:1])}] if params.get("removed") == RETURNS else []

    def requests(
        self,
        fault: FaultSpec,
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
        if not joins:
            change = "removed"
        elif joins == leaves:
            change = "replaced by an empty server on its host"
        else:
            change = f"replaced by {joins}"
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

    def takes_spare(self, fault: FaultSpec) -> bool:
        return target_lists.names(fault.targets)[:1] == [SPARE]

    def check_params(self, fault: FaultSpec) -> None:
        """Also raises FaultError if the target is a role that selects a current member."""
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

    def takes_spare(self, fault: FaultSpec) -> bool:
        return fault.params.get("onto") != SAME

    def check_params(self, fault: FaultSpec) -> None:
        """Also raises FaultError if the old server would keep running on the host that the new server needs."""
        super().check_params(fault)
        if fault.params.get("onto") == SAME and fault.params.get("removed", STOPPED) != STOPPED:
            raise FaultError(
                "params.removed",
                f'with onto = "{SAME}", the old server must be stopped, because the new one uses its host',
            )

    def aim(
        self, params: Params, hosts: tuple[str, ...], view: ClusterView, rng: random.Random
    ) -> tuple[tuple[str, ...], dict[str, list[str]]]:
        """Returns the leaving host, followed by a spare host unless `onto` is "same". No hosts if no spare is left."""
        hosts, _ = super().aim(params, hosts, view, rng)
        if params.get("onto") == SAME or not hosts:
            return hosts, {}
        spares = [host for host in view.spares if host not in view.protected]
        if not spares:
            return (), {}
        return (hosts[0], spares[0]), {}


def overlaps(fault: FaultSpec) -> bool:
    """Returns True if this membership change may run at the same time as other such changes.

    Only plain removals may. Overlapping any other change would be an operator's mistake, not the system's. A new server
    is configured with the current members, and may never start if they change meanwhile. Servers that are stopped
    before their removal may be needed for the quorum that commits the removals.
    """
    return fault.type == RemoveMember.name and fault.params.get("removed") != RETURNS


def spares_needed(faults: Iterable[FaultSpec], servers: int) -> int:
    """Returns how many spare hosts these faults need in a cluster of `servers` members, named n1, n2 and so on.

    >>> add, add_n6 = FaultSpec("f1", "add-member", 1.0, None, "spare"), FaultSpec("f2", "add-member", 2.0, None, "n6")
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
            lowest_unused = min(set(range(1, len(used) + 2)) - used)
            used.add(lowest_unused)
        has_removed |= fault_type.removes
    return max(used, default=servers) - servers
