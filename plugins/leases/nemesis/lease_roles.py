"""Describes the hosts of a lease test to the schedule generator: the lock service, and the candidates for its lease.

The two groups run different programs, so each has its own fault types.

Example: only the lock service has a disk, and one server is too few to have a minority.

    >>> roles = LeaseRoles(1, 3, store_fault_types=("kill", "disk-slow"), candidate_fault_types=("kill",))
    >>> roles.allows("disk-slow", "store"), roles.allows("disk-slow", "working"), roles.allows("kill", "minority")
    (True, False, False)
"""

from __future__ import annotations

import random
from collections.abc import Collection, Iterable
from typing import NamedTuple

from onethrone.nemesis import templates
from onethrone.nemesis.dns_rounds import DNS, MOVE, PARTITION, RESTART, DnsRounds, Pairing
from onethrone.nemesis.fault_types.clock import BACK, JUMP
from onethrone.nemesis.fault_types.interface import FaultTemplate
from onethrone.nemesis.faults import default_fault_types, fault_types_of
from onethrone.nemesis.grudges import FROM_STORE
from onethrone.nemesis.script import Among, Context, ScriptRules
from onethrone.nemesis.targets import CONTENDER, STORE, STORE_LEADER, ClusterView, role_of
from onethrone.plugins.leases.nemesis.view import ALIASES, WAITING, WORKING, CandidateView

WITHIN_LEASE, OUTLASTS_LEASE = 0.3, 1.5
"""The lengths of a fault that a lease should survive, and of a fault during which it certainly expires, in leases."""
DNS_PAIRINGS = (
    Pairing(DNS, WORKING, {"names": STORE}, PARTITION),
    Pairing(DNS, WAITING, {"names": STORE}, RESTART),
    Pairing(DNS, "candidates", {"names": STORE}, RESTART, STORE_LEADER),
    Pairing(MOVE, STORE_LEADER),
    Pairing(MOVE, WORKING),
)
STORES_WITH_MINORITY = 3
"""The smallest lock service that survives the loss of a server, or of that server's data."""
CLOCK, LOSE_REPLIES = "clock", "lose-replies"
CANDIDATE_TEMPLATES = (
    *(FaultTemplate(CLOCK, target, variant=step) for target in (WORKING, WAITING) for step in (JUMP, BACK)),
    FaultTemplate(LOSE_REPLIES, WORKING),
    FaultTemplate(LOSE_REPLIES, WAITING, variant="early"),
)
"""How those fault types hit a candidate: its wall clock steps forward or back, or it loses replies."""
_NEED_MINORITY = ("minority", "majority-without-leader")


def usual_store_faults(plugins: Collection[str] = ()) -> list[str]:
    """Returns the default fault types for a lock service: those for any server, and two that disturb renewals."""
    usual = {*default_fault_types(plugins=plugins), "refuse", "slow-store"}
    return [name for name in fault_types_of(plugins) if name in usual]


def usual_candidate_faults(plugins: Collection[str] = (), in_campaign: bool = False) -> list[str]:
    """Returns the default fault types for candidates, which have no data directory."""
    # Whether a clock fault works on a candidate is not known until the candidate is running. A single run has no time
    # for faults that may be skipped.
    usual = {*usual_store_faults(plugins), LOSE_REPLIES} - {CLOCK, "disk-slow"}
    if in_campaign:
        usual.add(CLOCK)
    return [name for name in fault_types_of(plugins) if name in usual]


class LeaseRoles(NamedTuple):
    """The lock service and the candidates of a lease test.

    Attributes:
        stores: The number of servers of the lock service, or 0 if the candidates use none.
        candidates: The number of candidates.
        store_fault_types: The fault types that may target the lock service.
        candidate_fault_types: The fault types that may target the candidates.
        store_detect_s: How long the lock service takes to notice a failed primary, if it is a replicated database.
            Otherwise 0.
        has_protected_hosts: Whether `never` protects any host from faults.
        expires: False if a paused or isolated holder may keep its lock, so that only its exit demands a failover.
    """

    stores: int
    candidates: int
    store_fault_types: Collection[str]
    candidate_fault_types: Collection[str]
    store_detect_s: float = 0.0
    has_protected_hosts: bool = False
    expires: bool = True

    @property
    def fault_types(self) -> list[str]:
        """The fault types that may target at least one of the two groups."""
        return list(dict.fromkeys([*self.candidate_fault_types, *self.store_fault_types]))

    @property
    def store_targets(self) -> list[str]:
        """The targets for the lock service, if any: all its servers, and also its leader if it has several."""
        return [STORE, STORE_LEADER][: self.stores]

    def allows(self, fault_type: str, target: str) -> bool:
        """Returns True if the run has hosts for this target, and the fault type may be used on all of them."""
        role = role_of(target)
        if fault_type == LOSE_REPLIES and (role == STORE or not self.stores):
            return False  # the replies come from the lock service
        if role == STORE:
            stores_needed = STORES_WITH_MINORITY if target in _NEED_MINORITY else 1
            return fault_type in self.store_fault_types and self.stores >= stores_needed
        if role == CONTENDER or not self.stores:
            return fault_type in self.candidate_fault_types
        return fault_type in self.candidate_fault_types and fault_type in self.store_fault_types

    def partition_shape(self, target: str) -> str:
        """Returns the name of the partition shape that separates `target` from the other hosts of a lease test.

        It is "split" for the whole lock service, whose servers stay connected, and "isolate" for any other target. If
        some hosts are protected from faults, it is always "deaf", where only the target drops incoming packets.
        """
        if self.has_protected_hosts:
            return "deaf"  # any other shape needs firewall rules on the protected hosts too
        return "split" if target == STORE else "isolate"

    def adapted(self, usual: Iterable[FaultTemplate]) -> list[FaultTemplate]:
        """Adapts templates to these hosts, and drops those that do not apply.

        A template for the leader hits the lease holder, and gets a copy for the lock service's leader.
        """
        aimed = []
        for template in usual:
            aimed.append(template._replace(targets=ALIASES.get(template.targets, template.targets)))
            if template.targets == "leader":
                aimed.append(template._replace(targets=STORE_LEADER))
            if template.targets == "leader" and template.shape == "isolate" and self.stores:
                aimed.append(template._replace(targets=WORKING, shape=FROM_STORE))
        return [template for template in aimed if self.allows(template.type, template.targets)]

    def adapted_data_faults(self, usual: Iterable[FaultTemplate]) -> list[FaultTemplate]:
        """Aims data faults at the lock service's leader. Returns [] if no copy of the data would survive."""
        if self.stores < STORES_WITH_MINORITY:
            return []
        return [template._replace(targets=STORE_LEADER) for template in usual if self.allows(template.type, STORE)]


class LeaseScriptRules(ScriptRules):
    """Gives each of the two roles its own fault types."""

    def __init__(self, lease_roles: LeaseRoles) -> None:
        self.lease_roles = lease_roles

    def cluster_type(self, context: Context) -> Among:
        return Among.OTHER

    def roles(self, context: Context) -> ClusterView:
        view = super().roles(context)
        return CandidateView.of(view, candidates=view.servers[self.lease_roles.stores :])

    def supports(self, context: Context, fault_type: str, target: str) -> bool:
        return self.lease_roles.allows(fault_type, target)

    def adapted(self, context: Context, usual: list[FaultTemplate]) -> list[FaultTemplate]:
        return self.lease_roles.adapted(usual)

    def general_faults(self, context: Context) -> list[FaultTemplate]:
        # Random faults come one at a time, from a single pool.
        return [*templates.deposing(context.fault_types), *super().general_faults(context), *CANDIDATE_TEMPLATES]

    def data_faults(self, context: Context) -> list[FaultTemplate]:
        return self.lease_roles.adapted_data_faults(super().data_faults(context))

    def dns_rounds(self, context: Context, rng: random.Random) -> DnsRounds:
        roles, lease_s = self.lease_roles, context.detect_s
        # Without a lock service, the candidates look up each other's names.
        pairings = [pairing if roles.stores else pairing._replace(params={}) for pairing in DNS_PAIRINGS]
        return DnsRounds(rng, pairings, roles.allows, lease_s, OUTLASTS_LEASE * lease_s, context.answers)


def roles_in(context: Context) -> LeaseRoles:
    """Returns the lock service and the candidates in the context of a lease test."""
    rules = context.rules(ScriptRules)
    assert isinstance(rules, LeaseScriptRules)
    return rules.lease_roles
