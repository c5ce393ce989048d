"""The key of a plan that pins Python packages."""

from __future__ import annotations

from onethrone.harness.plan.keys import PlanPart
from onethrone.plugins.pypi.pypi import Resolution


class PackagesPart(PlanPart, frozen=True):
    """The key `packages` of a plan."""

    packages: tuple[Resolution, ...] = ()
    """The releases that a run installed from PyPI, including dependencies. A run records them, so that a rerun that
    requests the same packages gets the same releases."""
