"""The extension point `platforms`: who provides a run's hosts, and who starts its servers.

`Platform` itself is the default: the hosts come from `[hosts]`, and Onethrone starts the servers on them. A plug-in
subclasses it, and describes the differences that are plain data in `PlatformTraits` (`harness.plan.platform`).
"""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from onethrone.checker.model.schema import RunOp
from onethrone.declarations.platforms import PlatformLoaders
from onethrone.extension import ExtensionPoint
from onethrone.harness.hosts import STATE_DIRECTORY
from onethrone.harness.hosts.provision import registry
from onethrone.harness.plan.hosts import host_spec, spec_with_spares
from onethrone.harness.plan.model import named_plugins
from onethrone.harness.plan.platform import TraitsReader
from onethrone.harness.plan.schema import Plan, all_hosts, ensemble_of, system_of
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.runs import consent
from onethrone.harness.runs.activity import check_activities
from onethrone.harness.runs.cluster import ConnectedHosts, open_machines, spec_with_services
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.runs.servers.dns_names import nodes_of
from onethrone.harness.systems.interface import Ensemble, Node, System
from onethrone.harness.util.terminal.progress import Progress


@dataclass(frozen=True)
class PlacedSystem:
    """The system under test on its hosts.

    Attributes:
        system: The system, configured for these hosts.
        ensemble: Its members.
        cluster: The connections to the hosts.
        directory: The run's folder on each host.
    """

    system: System
    ensemble: Ensemble
    cluster: ConnectedHosts
    directory: str


class PlatformPreview(NamedTuple):
    """The system as far as a dry run can know it.

    Attributes:
        system: The system under test.
        ensemble: Its members.
        knows_programs: False if the real run would install other programs than `system` names.
        server_steps: For each host, lines that say what the run would do instead of starting a server.
        setup_steps: Lines about what the platform would create. They are read once, after the schedule has been
            checked, so a generator can put off slow work until then.
    """

    system: System
    ensemble: Ensemble
    knows_programs: bool = True
    server_steps: Mapping[str, Sequence[str]] | None = None
    setup_steps: Iterable[str] = ()


class Platform:
    """Provides the hosts and the running servers for a plan. Each step may be called on a new instance."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan

    def check_consent(self) -> None:
        """Raises UsageError unless the owner of the hosts has agreed to faults. This always precedes `open_hosts`."""
        consent.check(self.plan.hosts)

    def open_hosts(self, progress: Progress, *, keep: bool) -> contextlib.AbstractContextManager[ConnectedHosts]:
        """Creates or connects to the hosts for a `with` block. With `keep`, they outlive it. Raises UsageError."""
        return open_machines(self.plan, progress, keep)

    def place_system(self, cluster: ConnectedHosts, directory: str, *, changes_members: bool) -> PlacedSystem:
        """Configures the system for the hosts, or finds it on them. It starts nothing. Raises UsageError.

        Args:
            cluster: The result of `open_hosts`.
            directory: The run's folder on each host.
            changes_members: Whether the faults may include membership changes.
        """
        ensemble = ensemble_of(self.plan, nodes_of(cluster, directory))
        ensemble = replace(ensemble, owners=cluster.book.owners, changes_members=changes_members)
        return PlacedSystem(system_of(self.plan, ensemble), ensemble, cluster, directory)

    def limitations(self, run: RunOp) -> Iterable[str]:
        """Returns messages about what cannot be tested here, to show when the run begins."""
        return ()

    def deploy(self, placed: PlacedSystem, run: RunOp, monitor: ClusterMonitor) -> Deployment:
        """Returns the object that controls the servers and injectors. Nothing starts until it is entered."""
        joined = placed.ensemble.joined
        return Deployment(self.plan, placed.cluster, placed.system, placed.directory, run, monitor, joined)

    def repair_advice(self, *, keep: bool) -> str | None:
        """Returns a sentence on how to fix faults that could not be undone, or None if the hosts are gone anyway."""
        spec, directory = spec_with_spares(self.plan.hosts), self.plan.hosts.directory
        if spec.provisioned and not keep:
            return None
        heal = ["onethrone", "heal", "--hosts", ",".join(all_hosts(self.plan))]
        if spec.ssh_config:
            heal += ["-F", str(spec.ssh_config)]
        if directory != STATE_DIRECTORY:
            heal += ["--directory", directory]
        return f"Fix this by hand, then run `{shlex.join(heal)}`."

    def preview(self, directory: str, *, is_untrusted: bool) -> PlatformPreview:
        """Takes the place of `place_system` in a dry run. For an untrusted plan, it must not connect or run code."""
        has_names = registry.is_lab(host_spec(self.plan.hosts))
        nodes = {
            node.host: Node(node.host, node.sid, "", directory, node.name if has_names else "")
            for node in ensemble_of(self.plan).nodes.values()
        }
        ensemble = ensemble_of(self.plan, nodes)
        return PlatformPreview(system_of(self.plan, ensemble), ensemble)


PLATFORMS: ExtensionPoint[PlatformLoaders[TraitsReader, type[Platform]]] = ExtensionPoint("platforms")


def platform_of(plan: Plan) -> Platform:
    """Returns the platform on which the plan runs. It is the one whose traits `platform_traits` returns."""
    # In reverse, so that a platform wins over the one that it builds on.
    for loaders in reversed(PLATFORMS.of(named_plugins(plan))):
        if loaders.traits()(plan):
            return loaders.platform()(plan)
    return Platform(plan)


def check_possible(plan: Plan) -> None:
    """Raises UsageError if the plan needs something that its kind of hosts cannot provide. No host is contacted."""
    spec_with_services(plan)
    check_activities(plan)


@contextlib.contextmanager
def open_cluster(plan: Plan, progress: Progress, *, keep: bool = False) -> Iterator[ConnectedHosts]:
    """Creates or connects to the plan's hosts, checks them, and yields them for the duration of the block.

    Raises UsageError, with one reason per line, if the hosts cannot be used: consent is missing, a host is unusable,
    two hosts cannot reach each other, or a port is taken.
    """
    platform = platform_of(plan)
    platform.check_consent()
    check_activities(plan)
    with platform.open_hosts(progress, keep=keep) as cluster:
        yield cluster
