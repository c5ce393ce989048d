"""Generated schedules for tests that need no system."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

from onethrone.nemesis import generator
from onethrone.nemesis.faults import default_fault_types
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.script import Context
from onethrone.plugins.leases.nemesis.lease_roles import LeaseRoles


def generate(
    seed: int,
    servers: int,
    duration_s: float = 60.0,
    *,
    fault_types: Collection[str] = (),
    chosen: Sequence[str] = (),
    **context: Any,
) -> Schedule:
    """A schedule of these fault types, or of the default ones.  `context` has further fields of `Context`."""
    cluster = Context(servers, fault_types or default_fault_types(), **context)
    return generator.generate(seed, cluster, duration_s, chosen=chosen, chosen_fault_types=fault_types)


def generate_for_lease(seed: int, roles: LeaseRoles, duration_s: float, **context: Any) -> Schedule:
    """A schedule for a lease test with a lease of 4 s.  `context` has further fields of `Context`."""
    return generator.generate(seed, Context.of_lease(roles, 4.0)._replace(**context), duration_s)
