"""Names the files that a campaign sends to its Dask workers (`plugins.dask.inputs`)."""

from __future__ import annotations

from onethrone.harness.plan.schema import Plan
from onethrone.plugins.applications.plan.schema import applications_of
from onethrone.plugins.dask.inputs import WorkerInputs


class ApplicationInputs(WorkerInputs):
    """The code of the user's applications."""

    def uploads(self, run: Plan) -> list[str]:
        """Returns the files of all applications."""
        return [path for application in applications_of(run) for path in application.files.values()]
