"""Writes a lease test's fields of the `run` op. `plugins.leases.checker.run_part` reads them."""

from __future__ import annotations

from typing import Any

import msgspec

from onethrone.harness.plan import latency, speedup
from onethrone.harness.plan.schema import Plan, system_of
from onethrone.plugins.leases.checker.run_part import LeaseTerms
from onethrone.plugins.leases.systems.parts import candidates_of, terms_of, traits_of
from onethrone.systems import Ensemble, Profile


def with_lease(value: dict[str, Any], plan: Plan, profile: Profile, ensemble: Ensemble) -> dict[str, Any]:
    """Returns the value of the `run` op with the lease, its failover deadline, and what each candidate uses."""
    entries = dict(value["ensemble"])
    for host, servers in candidates_of(profile).items():
        entries[host] = entries[host] | {"uses": list(servers)}
    value = value | {"ensemble": entries}
    terms = _terms_in(plan, profile)
    if plan.time.speedup > 1:  # as for the servers, the longer deadline is enforced, and the shortened one recorded
        value["fast_bounds"] = value["fast_bounds"] | {"takeover_s": terms.failover_deadline_s}
        normal = _terms_in(plan, system_of(plan.with_key(speedup.KEY, 1.0), ensemble).profile())
        longer_s = max(terms.failover_deadline_s, normal.failover_deadline_s)
        terms = msgspec.structs.replace(terms, failover_deadline_s=longer_s)
    value["lease"] = msgspec.to_builtins(terms)
    if libraries := traits_of(profile).libraries:
        value["libraries"] = dict(libraries)
    return value


def _terms_in(plan: Plan, profile: Profile) -> LeaseTerms:
    """Returns the profile's lease with the plan's failover deadline, or else with an allowance for its latency."""
    terms = terms_of(profile)
    assert terms is not None
    if stated_s := plan.deadlines.convergence_s:
        return msgspec.structs.replace(terms, failover_deadline_s=stated_s, is_deadline_stated=True)
    if plan.nemesis.latency_s and not terms.is_deadline_stated:
        deadline_s = round(terms.failover_deadline_s + latency.allowance_s(plan.nemesis), 9)
        return msgspec.structs.replace(terms, failover_deadline_s=deadline_s)
    return terms
