"""How a lease test is repeated and shrunk."""

from __future__ import annotations

from onethrone.checker import catalog
from onethrone.harness.plan.schema import Plan, system_of
from onethrone.harness.runs.series.extension import SeriesRules, ShrinkLimits
from onethrone.plugins.leases.checker.run_part import THROUGH_LEASE
from onethrone.plugins.leases.systems.parts import terms_of


class LeaseSeries(SeriesRules):
    """The rules for a series of lease tests."""

    def mild_reasons(self, guarantee: str) -> frozenset[str]:
        """Excuses a run without a failover, because a correct candidate may well keep its lease throughout."""
        if catalog.election_of([guarantee]) != THROUGH_LEASE:
            return frozenset()
        return frozenset({"no-long-fault", "lead-never-moved"})

    def shrink_limits(self, plan: Plan) -> ShrinkLimits | None:
        """Keeps the time in which a lease expires, and the type of each fault.

        A candidate that has stopped renewing is still the only leader, and looks healthy, until its lease expires.
        And every bug of a candidate ends in an overlap, so another fault type may well reveal a different bug: refused
        connections may trigger one, and dropped packets another.
        """
        terms = terms_of(system_of(plan).profile())
        return ShrinkLimits(terms.duration_s, keeps_cause=True) if terms else None
