"""The releases into which a run restarts its servers (the faults `upgrade` and `rolling-upgrade`).

The model.  A release is the run's system once more, with another `version`.  Its programs are fetched and checked like
the system's own, and its files wait on each host in `releases/VERSION`.  The host's injector switches to them while the
server is down, and reports that among the server's lines.  From then on the release gives that host its log parser, its
triggers and its command.

The rules:

1.  A run has the releases of its schedule before its first op.  A live cluster gets one before the fault that names it.
2.  For each promise, the weakest claim of all releases holds for the whole run.  A live cluster has already recorded
    its claims, so it refuses a release that claims less.
3.  An upgrade replaces only the files in which the releases differ.  The server's data stays as it is.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from onethrone.harness import UsageError
from onethrone.harness.common.progress import Progress
from onethrone.harness.plan.schema import Plan, settings_of
from onethrone.harness.runs import programs
from onethrone.harness.runs.cluster import Cluster
from onethrone.harness.runs.programs import HostPrograms
from onethrone.harness.systems import mixed, notation
from onethrone.harness.systems.interface import Ensemble, System
from onethrone.harness.systems.services import WithServices
from onethrone.nemesis.fault_types.backends import RELEASES
from onethrone.nemesis.faults import FAULT_TYPES, Fault


@dataclass(frozen=True)
class Release:
    """The system at one version, with its programs by host.  The one that a run starts with has no `version`."""

    system: System
    programs: Mapping[str, HostPrograms]
    version: str = ""
    _digests: dict[str, dict[str, bytes]] = field(default_factory=dict)

    def digests(self, host: str) -> dict[str, bytes]:
        """The SHA-256 of each of the host's files, by path."""
        if host not in self._digests:
            files = self.system.server(host).read_files()
            self._digests[host] = {path: hashlib.sha256(content).digest() for path, content in files.items()}
        return self._digests[host]

    def forget(self, host: str) -> None:
        """The host's files have changed, since another server joins there."""
        self._digests.pop(host, None)

    def environment(self, host: str) -> dict[str, str]:
        """The variables with which the system's commands find its programs."""
        return self.programs[host].environment if host in self.programs else {}

    def with_programs(self, host: str, argv: Iterable[str]) -> list[str]:
        """The command, with these variables set."""
        variables, words = [f"{name}={value}" for name, value in self.environment(host).items()], list(argv)
        return ["env", *variables, *words] if variables and words else words


class Releases(contextlib.ExitStack):
    """Fetches releases, and keeps their programs on the hosts until its block ends."""

    def __init__(self, plan: Plan, ensemble: Ensemble, cluster: Cluster, progress: Progress) -> None:
        super().__init__()
        self._plan = plan
        self._ensemble = ensemble
        self._cluster = cluster
        self._progress = progress
        self.by_version: dict[str, Release] = {}

    def fetch(self, faults: Iterable[Fault]) -> list[Release]:
        """The releases that these faults name.  Raises UsageError and HostError."""
        versions = versions_in(faults)
        for version in (version for version in versions if version not in self.by_version):
            self._progress.log(f"fetching release {version}")
            cluster = self._cluster
            system = WithServices(system_at(self._plan, self._ensemble, version), cluster.services)
            installed = programs.installed(
                cluster.remotes, cluster.privilege, system, self._plan.hosts.directory, self._progress
            )
            self.by_version[version] = Release(system, self.enter_context(installed), version)
        return [self.by_version[version] for version in versions]


def versions_in(faults: Iterable[Fault]) -> list[str]:
    """The releases that these faults name, each once."""
    return list(
        dict.fromkeys(fault.params["version"] for fault in faults if RELEASES in FAULT_TYPES[fault.type].backends)
    )


def system_at(plan: Plan, ensemble: Ensemble, version: str) -> System:
    """The plan's system with every host in this release.  Raises UsageError if there is no such release."""
    by_host = {
        host: f"{notation.name_in(plan.hosts.systems.get(host, plan.system))}@{version}" for host in ensemble.nodes
    }
    return mixed.create(plan.system, by_host, settings_of(plan), ensemble)


def check_same_guarantees(system: System, release: Release) -> None:
    """Raises UsageError if the release claims less than the system, whose claims are in the history already."""
    own = system.profile()
    if mixed.weakest_of([own, release.system.profile()]) != mixed.weakest_of([own]):
        raise UsageError(
            f"release {release.version} has weaker guarantees than the release that this cluster started with",
            remedy="Start the cluster with that release, or put the upgrade in a schedule.",
        )


def staged_path(directory: str, release: Release, path: str) -> str:
    """Where a host keeps a release's file.  `directory` is the run's folder there."""
    return f"{directory}/releases/{release.version}/{path}"


def switch_fields(host: str, directory: str, release: Release, known: Iterable[Release]) -> dict[str, Any]:
    """The `files`, `symlinks` and `marks` of the request that takes a host from any `known` release to this one."""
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
