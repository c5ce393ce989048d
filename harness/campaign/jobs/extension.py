"""What plug-ins add to the record of each run in a campaign (`Campaigning.counting`)."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from typing import NamedTuple, Protocol

from onethrone.checker.model.election_kinds import ElectionKind
from onethrone.checker.verdict import Verdict
from onethrone.extension import ExtensionPoint, Loader, installed
from onethrone.harness.campaign.jobs.downtime import DowntimeTotals
from onethrone.harness.results.timeline.timeline import Timeline


class TimedFailover(NamedTuple):
    """A failover that took `ms` milliseconds, after a fault of this type that began `at_s` seconds into the run."""

    ms: float
    fault_type: str
    at_s: float


class ElectionCounting(ABC):
    """Counts and describes the failovers of a kind of election whose contenders are not the servers."""

    kind: ElectionKind
    timing: str
    """A sentence for the report that says from when until when a failover is timed."""
    role_names: Mapping[str, str]
    """The labels of the roles in `nemesis.pairs`."""
    target_names: Mapping[str, str]
    """The labels of the plug-in's target words."""

    @abstractmethod
    def leaderships(self, timeline: Timeline) -> int:
        """Returns how many times a contender became the leader."""

    @abstractmethod
    def failovers(self, timeline: Timeline) -> Iterable[TimedFailover]:
        """Returns the failovers that a fault explains."""


class CampaignCounting:
    """Is asked about each finished run whose history names the plug-in. The defaults add nothing."""

    too_short_reasons: frozenset[str] = frozenset()
    """The codes of inconclusive verdicts that more time would cure. A shortened run is not blamed for them."""
    election: ElectionCounting | None = None
    """Replaces the timing of the servers' elections."""

    def downtimes(self, verdict: Verdict) -> dict[str, DowntimeTotals]:
        """Returns the downtime of each service that the plug-in measured in this run, by name."""
        return {}


# Stands for `onethrone.plugin.Campaigning`, which the core may not import.
class _Declared(Protocol):
    @property
    def counting(self) -> Loader[CampaignCounting] | None: ...


_CAMPAIGNS: ExtensionPoint[_Declared] = ExtensionPoint("campaigns")


def counting_of(plugins: Iterable[str]) -> list[CampaignCounting]:
    """Loads the extensions of these plug-ins. Raises PluginError if one is missing."""
    return [declared.counting() for declared in _CAMPAIGNS.of(plugins) if declared.counting]


def election_counting(plugin: str) -> ElectionCounting | None:
    """Loads a plug-in's kind of election. Returns None if it has none, or is no longer installed."""
    if plugin not in installed():
        return None
    return next((extension.election for extension in counting_of([plugin]) if extension.election), None)
