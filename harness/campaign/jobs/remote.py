"""The interface of other machines that execute a campaign's runs in their own labs. A plug-in provides them.

The controller polls all of this several times a second, so no method except `close` may wait for the network.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from onethrone.extension import ExtensionPoint, Named, PluginError
from onethrone.harness.plan.schema import Plan

if TYPE_CHECKING:
    from onethrone.harness.campaign.planning.plan import CampaignPlan
    from onethrone.harness.simulator.sweep import WorkerPool


class JobLost(Exception):
    """Raised when a remote job has no result, and must run again. The message says why."""


class RemoteJob(ABC):
    """A run on another machine, with the interface of a `ChildProcess`."""

    pid = 0
    why = ""
    """Why the job was stopped, if it was."""

    @abstractmethod
    def poll(self) -> int | None:
        """Returns the exit code once the job's files are in its local folder, and None until then. Raises JobLost."""

    @abstractmethod
    def stop(self, why: str) -> None:
        """Asks the run to heal its hosts and exit."""

    @abstractmethod
    def kill(self) -> None:
        """Asks the machine to kill the run, and to check what it recorded."""


class RemoteMachine(ABC):
    """A machine that takes runs."""

    name: str
    has_room: bool
    """Whether one more run may start."""

    @abstractmethod
    def run(self, folder: Path, run: Plan, length_s: float, end_by: float) -> RemoteJob:
        """Starts a run. The arguments are those of `JobLauncher.run`."""

    @abstractmethod
    def give_up(self, why: str) -> object:
        """Abandons all jobs of the machine, which may not respond anymore. They are lost."""


class RemoteMachines:
    """The machines that help with a campaign, as they come and go. This base class has none."""

    def __iter__(self) -> Iterator[RemoteMachine]:
        return iter(())

    def poll(self, on_change: Callable[[str, str], None]) -> None:
        """Exchanges messages. Calls `on_change` with a machine's name and its new problem, or "" when it is ready."""

    def close(self) -> None:
        """Ends all jobs, and disconnects."""


class WorkerCluster(ABC):
    """A kind of compute cluster for `campaign` and `simulate`. `scheduler` is the address that --scheduler gives."""

    @abstractmethod
    def capacity(self, scheduler: str, quiet: bool) -> int:
        """Returns how many tasks the cluster runs at once. Raises UsageError if it cannot be reached, or has none."""

    @abstractmethod
    def pool(self, scheduler: str) -> WorkerPool:
        """Returns an executor for simulated runs. Raises WorkersGone."""

    @abstractmethod
    def check_plan(self, plan: CampaignPlan) -> None:
        """Raises UsageError if workers could not take this campaign's runs. It contacts nobody."""

    @abstractmethod
    def machines(self, scheduler: str, campaign: Path, plan: CampaignPlan) -> RemoteMachines:
        """Returns the machines for one session of the campaign in this folder. Raises UsageError."""


# Stands for `onethrone.plugin.Campaigning`, which the core may not import.
class _Declared(Protocol):
    @property
    def workers(self) -> Named[WorkerCluster] | None: ...


_CAMPAIGNS: ExtensionPoint[_Declared] = ExtensionPoint("campaigns")


def _installed_clusters() -> list[Named[WorkerCluster]]:
    return [declared.workers for _, declared in _CAMPAIGNS.installed() if declared.workers]


def cluster_noun() -> str:
    """Returns what the help calls the cluster of --scheduler. It loads no plug-in."""
    return " ".join([*(cluster.name for cluster in _installed_clusters()[:1]), "cluster"])


def worker_cluster() -> WorkerCluster:
    """Loads the kind of cluster that --scheduler connects to. Raises PluginError unless exactly one is installed."""
    clusters = _installed_clusters()
    if len(clusters) != 1:
        raise PluginError(f"--scheduler needs one plug-in that provides workers, but {len(clusters)} are installed.")
    return clusters[0].load()
