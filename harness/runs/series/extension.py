"""What plug-ins change when a run is repeated by a campaign, a shrink or another series (`Campaigning.series`)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple, Protocol

from onethrone.extension import ExtensionPoint, Loader
from onethrone.harness.plan.schema import Plan, plugins_of


class ShrinkLimits(NamedTuple):
    """What a shrink on hosts must preserve.

    Attributes:
        time_unit_s: The unit of the schedule's times, if the system has one. A fault's effect may show only that much
            later, so a condensed schedule keeps a little over two units after each burst of faults.
        keeps_cause: If True, a case must show the same violation code, and faults are only removed, never changed.
            This is for systems in which different bugs violate the same guarantee.
    """

    time_unit_s: float = 0.0
    keeps_cause: bool = False


class SeriesRules:
    """Is asked about each repeated run that uses the plug-in. The defaults change nothing."""

    lasting_fault_types: frozenset[str] = frozenset()
    """The plug-in's fault types whose damage may show much later. A shrink first tries its guesses with them."""

    def tested(self, plan: Plan) -> tuple[object, ...]:
        """Returns the values of the plug-in's plan keys that must stay the same when a series is resumed."""
        return ()

    def mild_reasons(self, guarantee: str) -> frozenset[str]:
        """Returns the codes of inconclusive verdicts that only say that the faults were too mild for this guarantee.

        A series asks whether one schedule violates the guarantee, so for it such a run shows that the guarantee held.
        """
        return frozenset()

    def shrink_limits(self, plan: Plan) -> ShrinkLimits | None:
        """Returns what shrinking this plan's schedule must preserve, or None for the usual rules."""
        return None


# Stands for `onethrone.plugin.Campaigning`, which the core may not import.
class _Declared(Protocol):
    @property
    def series(self) -> Loader[SeriesRules] | None: ...


_CAMPAIGNS: ExtensionPoint[_Declared] = ExtensionPoint("campaigns")


def series_rules(plugins: Iterable[str]) -> list[SeriesRules]:
    """Loads the extensions of these plug-ins. Raises PluginError if one is missing."""
    return [declared.series() for declared in _CAMPAIGNS.of(plugins) if declared.series]


def shrink_limits(plan: Plan) -> ShrinkLimits:
    """Returns what shrinking this plan's schedule must preserve."""
    limits = (rules.shrink_limits(plan) for rules in series_rules(plugins_of(plan)))
    return next(filter(None, limits), ShrinkLimits())
