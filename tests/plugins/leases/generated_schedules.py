"""Generates the schedules of lease tests."""

from __future__ import annotations

from typing import Any

from onethrone.nemesis import generator
from onethrone.nemesis.schedule import Schedule
from onethrone.plugins.leases.nemesis.generation import lease_context
from onethrone.plugins.leases.nemesis.lease_roles import LeaseRoles


def generate_for_lease(seed: int, roles: LeaseRoles, duration_s: float, **context: Any) -> Schedule:
    """A schedule for a lease test with a lease of 4 s.  `context` has further fields of `Context`."""
    return generator.generate(seed, lease_context(roles, 4.0)._replace(**context), duration_s)
