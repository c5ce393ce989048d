"""How a run with applications is repeated."""

from __future__ import annotations

from onethrone.harness.plan.schema import Plan
from onethrone.harness.runs.series.extension import SeriesRules
from onethrone.plugins.applications.plan.schema import applications_of


class ApplicationSeries(SeriesRules):
    """The rules for a series of runs with applications."""

    def tested(self, plan: Plan) -> tuple[object, ...]:
        """Returns the applications."""
        return applications_of(plan)
