"""The extension point `checks`, through which a plug-in takes part in the verdict.

Most plug-ins only list their guarantees (`checker.interface`):

    class QueueChecks(Checks):
        guarantees = (NO_LOST_MESSAGES,)

The checker uses them for each history whose `run` op names the plug-in.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import ClassVar

import msgspec

from onethrone.checker.analysis.occurrences import EvidenceCheck
from onethrone.checker.facts.table import Table
from onethrone.checker.interface import Guarantee
from onethrone.checker.model.results import LimitResult, Reason, Result
from onethrone.checker.model.schema import RunOp
from onethrone.extension import ExtensionPoint, Loader


class VerdictPart(msgspec.Struct, omit_defaults=True):
    """A plug-in's own data in a verdict. Its fields become top-level keys of `results.json`, and need defaults."""

    follows: ClassVar[str] = ""
    """The key of `results.json` after which its keys stand. By default, they follow all fields of the verdict."""
    in_short_result: ClassVar[bool] = False
    """Whether its keys also appear in the short result that `onethrone run --json` prints."""

    def limits(self, run: RunOp, results: Sequence[Result], reasons: Sequence[Reason]) -> Iterable[LimitResult]:
        """Returns the table of limits for its `Checks.subjects`. `reasons` say why the run is inconclusive."""
        return ()

    def passed_headline(self, failovers: int) -> str | None:
        """Returns the headline of a run that passed without warnings, or None for the usual one about the cluster."""
        return None

    def describe(self, cluster: str) -> str:
        """Returns sentences that follow the headline in the summary, or "". `cluster` names the cluster under test."""
        return ""

    def caveat(self) -> str:
        """Returns a sentence on the run's circumstances for the end of the summary and of a page's header, or ""."""
        return ""


class Checks:
    """What a plug-in adds to the verdict. Everything is optional, and every method must be a pure function."""

    guarantees: ClassVar[tuple[Guarantee, ...]] = ()
    """Its own guarantees."""
    part_type: ClassVar[type[VerdictPart] | None] = None
    """The class that `part` returns, for reading `results.json`."""
    scenario_evidence: ClassVar[Mapping[str, EvidenceCheck]] = {}
    """The checks that show that its scenarios hit their target, by the name that histories use."""
    shared_scenarios: ClassVar[tuple[str, ...]] = ()
    """The scenarios that the faults of any other scenario may cover too."""
    stops_before_faults: ClassVar[tuple[str, ...]] = ()
    """The codes of the inconclusive reasons for which a run ends before its first fault."""
    too_short_reasons: ClassVar[tuple[str, ...]] = ()
    """The codes of the inconclusive reasons that a longer run would avoid. A campaign allows them in shortened runs."""

    def amend(self, guarantee: Guarantee) -> Guarantee:
        """Returns a guarantee of the core as this plug-in's runs need it, such as with a further violation type."""
        return guarantee

    def subjects(self, run: RunOp) -> Iterable[str]:
        """Returns the names of the programs that the run tests instead of the cluster that they use.

        The verdict is then about them (`checker.conclusions.environment`).
        """
        return ()

    def own_services(self, run: RunOp) -> Iterable[str]:
        """Returns the hosts of the services whose recovery its guarantees check. `service-recovery` skips them."""
        return ()

    def disturbances(self, table: Table) -> Iterable[Reason]:
        """Returns a reason for each thing that went wrong around the cluster, and makes the run inconclusive."""
        return ()

    def untested(self, table: Table) -> Iterable[Reason]:
        """Returns the reasons why the run tested too little to pass. It is only called if the faults are known."""
        return ()

    def part(self, table: Table) -> VerdictPart | None:
        """Returns its part of the verdict, or None if it has nothing to say about this run."""
        return None


CHECKS: ExtensionPoint[Loader[Checks]] = ExtensionPoint("checks")


def checks_of(plugins: Iterable[str]) -> list[Checks]:
    """Loads the checks of these plug-ins. Raises PluginError if one of the plug-ins is missing."""
    return [load() for load in CHECKS.of(plugins)]


def subjects_of(run: RunOp) -> list[str]:
    """Returns the names of what a run tests, or [] if it tests the cluster itself."""
    return [name for checks in checks_of(run.plugins) for name in checks.subjects(run)]
