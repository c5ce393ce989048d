"""Describes the hosts of a lease test to the schedule generator: the lock service, and the candidates for its lease.

The two groups run different programs, so each has its own fault types.

Example: only the lock service has a disk, and one server is too few to have a minority.

    >>> roles = LeaseRoles(1, 3, store_fault_types=("kill", "disk-slow"), candidate_fault_types=("kill",))
    >>> roles.allows("disk-slow", "store"), roles.allows("disk-slow", "working"), roles.allows("kill", "minority")
    (True, False, False)
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from onethrone.nemesis.fault_types.interface import FaultTemplate
from onethrone.nemesis.grudges import FROM_STORE
from onethrone.nemesis.targets import ALIASES, CANDIDATE, STORE, STORE_LEADER, WORKING, role_of

STORES_WITH_MINORITY = 3
"""The smallest lock service that survives the loss of a server, or of that server's data."""
_NEED_MINORITY = ("minority", "majority-without-leader")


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
    """

    stores: int
    candidates: int
    store_fault_types: Collection[str]
    candidate_fault_types: Collection[str]
    store_detect_s: float = 0.0
    has_protected_hosts: bool = False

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
        if role == STORE:
            stores_needed = STORES_WITH_MINORITY if target in _NEED_MINORITY else 1
            return fault_type in self.store_fault_types and self.stores >= stores_needed
        if role == CANDIDATE or not self.stores:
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
