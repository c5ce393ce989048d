"""The releases to which the faults `upgrade` and `rolling-upgrade` switch a run's servers.

A release is the run's system with another `version`. Its programs are fetched and checked like the system's own, and
its files are staged on each host in `releases/VERSION`. The host's injector switches to them while the server is down,
and reports the switch in order with the server's log lines. From then on, the release supplies that host's log parser,
triggers and command.

1.  A run fetches its schedule's releases before its first op. A live cluster fetches one just before the fault.
2.  For each guarantee, the weakest form among all releases applies to the whole run. A live cluster has already
    recorded its guarantees, so it refuses a release with weaker ones.
3.  An upgrade replaces only the files that differ between the releases. The server's data stays as it is.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from onethrone.harness import UsageError
from onethrone.harness.plan.rules import plan_rules
from onethrone.harness.plan.schema import Plan, settings_of
from onethrone.harness.runs import programs
from onethrone.harness.runs.cluster import ConnectedHosts
from onethrone.harness.runs.programs import HostPrograms
from onethrone.harness.systems import mixed, notation
from onethrone.harness.systems.interface import Ensemble, System
from onethrone.harness.systems.services import WithServices
from onethrone.harness.util.terminal.progress import Progress
from onethrone.nemesis.fault_types.backends import RELEASES
from onethrone.nemesis.faults import FAULT_TYPES, FaultSpec


@dataclass(frozen=True)
class InstalledRelease:
    """One version of the system, with its programs by host. `version` is "" for the one that the run starts with."""

    system: System
    programs: Mapping[str, HostPrograms]
    version: str = ""
    _digests: dict[str, dict[str, bytes]] = field(default_factory=dict)

    def digests(self, host: str) -> dict[str, bytes]:
        """Returns the SHA-256 digest of each of the host's files, by path. The result is cached."""
        if host not in self._digests:
            files = self.system.server(host).read_files()
            self._digests[host] = {path: hashlib.sha256(content).digest() for path, content in files.items()}
        return self._digests[host]

    def forget(self, host: str) -> None:
        """Drops the cached digests of a host, whose files have changed because a new server joins there."""
        self._digests.pop(host, None)

    def environment(self, host: str) -> dict[str, str]:
        """Returns the environment variables with which commands on the host find this release's programs."""
        return self.programs[host].environment if host in self.programs else {}

    def with_programs(self, host: str, argv: Iterable[str]) -> list[str]:
        """Returns `argv` prefixed with an `env` command that makes this release's programs available."""
        variables, words = [f"{name}={value}" for name, value in self.environment(host).items()], list(argv)
        return ["env", *variables, *words] if variables and words else words


class Releases(contextlib.ExitStack):
    """A context manager that fetches releases, and keeps their programs on the hosts until it exits."""

    def __init__(self, plan: Plan, ensemble: Ensemble, cluster: ConnectedHosts, progress: Progress) -> None:
        super().__init__()
        self._plan = plan
        self._ensemble = ensemble
        self._cluster = cluster
        self._progress = progress
        self.by_version: dict[str, InstalledRelease] = {}

    def fetch(self, faults: Iterable[FaultSpec]) -> list[InstalledRelease]:
        """Returns the releases that these faults upgrade to, installing any new ones. Raises UsageError, HostError."""
        versions = versions_in(faults)
        for version in (version for version in versions if version not in self.by_version):
            self._progress.log(f"fetching release {version}")
            cluster = self._cluster
            system = WithServices(system_at(self._plan, self._ensemble, version), cluster.services)
            installed = programs.installed(
                cluster.remotes,
                cluster.privilege,
                system,
                self._plan.hosts.directory,
                self._progress,
                self._plan.parts,
            )
            self.by_version[version] = InstalledRelease(system, self.enter_context(installed), version)
        return [self.by_version[version] for version in versions]


def versions_in(faults: Iterable[FaultSpec]) -> list[str]:
    """Returns the distinct versions that these faults upgrade to, in order."""
    return list(
        dict.fromkeys(fault.params["version"] for fault in faults if RELEASES in FAULT_TYPES[fault.type].backends)
    )


def system_at(plan: Plan, ensemble: Ensemble, version: str) -> System:
    """Returns the plan's system with every host at `version`. Raises UsageError if there is no such release."""
    by_host = {
        host: f"{notation.name_in(plan.hosts.systems.get(host, plan.system))}@{version}" for host in ensemble.nodes
    }
    system = mixed.create(plan.system, by_host, settings_of(plan), ensemble)
    for rules in plan_rules(plan):
        system = rules.wrap_system(plan, system, ensemble)
    return system


def check_same_guarantees(system: System, release: InstalledRelease) -> None:
    """Raises UsageError if the release has weaker guarantees than `system`, whose guarantees are already recorded."""
    own = system.profile()
    if mixed.weakest_of([own, release.system.profile()]) != mixed.weakest_of([own]):
        raise UsageError(
            f"release {release.version} has weaker guarantees than the release that this cluster started with",
            remedy="Start the cluster with that release, or put the upgrade in a schedule.",
        )


def staged_path(directory: str, release: InstalledRelease, path: str) -> str:
    """Returns the path at which a host stages a release's file. `directory` is the run's folder on the host."""
    return f"{directory}/releases/{release.version}/{path}"


def switch_fields(
    host: str, directory: str, release: InstalledRelease, known: Iterable[InstalledRelease]
) -> dict[str, Any]:
    """Returns the `files`, `symlinks` and `marks` of a request that upgrades a host from any `known` release."""
    others, links = list(known), release.programs[host].links(directory)
    digests = release.digests(host)
    files = [path for path in digests if any(other.digests(host).get(path) != digests[path] for other in others)]
    symlinks = {
        path: target
        for path, target in links.items()
        if any(other.programs[host].links(directory).get(path) != target for other in others)
    }
    return {
        "files": {f"{directory}/{path}": staged_path(directory, release, path) for path in files},
        "symlinks": symlinks,
        "marks": list(symlinks.values()) or [f"{directory}/{path}" for path in files],
    }
