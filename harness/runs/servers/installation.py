"""Installs each server's files on its host, tracks its release, and tells its injector how to start it."""

from __future__ import annotations

import glob
from collections import Counter
from collections.abc import Iterable
from dataclasses import asdict
from typing import Any

from onethrone.checker.model.schema import Members
from onethrone.harness.hosts.privileges import SharedFolder
from onethrone.harness.runs.cluster import ConnectedHosts
from onethrone.harness.runs.servers import releases
from onethrone.harness.runs.servers.releases import InstalledRelease
from onethrone.harness.systems.interface import ServerSpec, System
from onethrone.harness.systems.services import WithServices, health_check
from onethrone.nemesis.fault_types.backends import SECCOMP, SNAPSHOTS, VDSO

ELF_MAGIC = b"\x7fELF"
"""The first bytes of a Linux executable."""


class Installation:
    """The servers and services installed for a run, by host. `directory` is the run's folder on each host."""

    def __init__(
        self, cluster: ConnectedHosts, system: System, directory: str, seed: int | None, step_down_s: float
    ) -> None:
        self._cluster = cluster
        self._seed = seed
        self._step_down_s = step_down_s
        self._has_agent = bool((replication := system.profile().replication) and replication.agent)
        clients = system.profile().clients
        routed = clients.routed if clients else None
        self.proxy, self._proxy_ports = routed.proxy() if routed else ("", [])
        """The name and the ports of the service through which our own clients write, if there is one."""
        self.directory = directory
        self.folders = {
            host: SharedFolder(remote, cluster.privilege[host], directory) for host, remote in cluster.remotes.items()
        }
        system = WithServices(system, cluster.services)
        self.specs = {host: system.server(host) for host in cluster.remotes}
        self.servers = {host: self.specs[host] for host in cluster.servers}
        """The `specs`, without those of services."""
        self.unstarted: set[str] = set()
        """The hosts with no logs yet: spares, contenders before the servers are up, and waiting dependents."""
        self.releases = {"": InstalledRelease(system, cluster.programs)}
        """The staged releases by version. The release that the run started with has the key ""."""
        self.release_on = dict.fromkeys(cluster.remotes, self.releases[""])
        self._installed: dict[str, list[str]] = {}
        """For each host, the installed files and logs, which data faults must not treat as the server's data."""

    def upload_files(self, host: str) -> None:
        """Uploads the files of the host's current release, and links its programs. Raises HostError."""
        release = self.release_on[host]
        files = release.system.server(host).read_files()
        self._installed[host] = [*files, *self.specs[host].logs, *self.specs[host].own_logs]
        for path, content in files.items():
            self._put(host, content, f"{self.directory}/{path}")
        if host in release.programs:
            release.programs[host].link_into(self.directory)

    def _put(self, host: str, content: bytes, path: str) -> None:
        """Writes a file on the host, and makes it executable if it is a Linux binary."""
        self._cluster.remotes[host].put(content, path, 0o755 if content.startswith(ELF_MAGIC) else 0o644)

    def stage(self, release: InstalledRelease) -> None:
        """Uploads a release's files to all hosts ahead of an upgrade, unless already done. Raises HostError."""
        if release.version not in self.releases:
            self._cluster.on_each_host(lambda host: self._stage_on(host, release))
            self.releases = {**self.releases, release.version: release}

    def _stage_on(self, host: str, release: InstalledRelease) -> None:
        """Uploads a release's files to its staging folder on one host, and links its programs."""
        for path, content in release.system.server(host).read_files().items():
            self._put(host, content, releases.staged_path(self.directory, release, path))
        if trees := release.programs[host].tree_names:
            release.programs[host].store.link(trees, {})

    def reinstall(self, host: str) -> None:
        """Uploads the host's files again, including those of the staged releases. Raises HostError."""
        self.upload_files(host)
        for release in self.releases.values():
            if release.version:
                self._stage_on(host, release)

    def replace_server(self, host: str, members: Members) -> ServerSpec:
        """Installs a new server on `host` that will join `members`, and returns its spec. Raises HostError.

        It gets the host's release if the host was upgraded, and otherwise the release of most voters.
        """
        versions = Counter(self.release_on[other].version for other in members.voters if other != host)
        version = self.release_on[host].version or max(versions, key=versions.__getitem__, default="")
        release = self.release_on[host] = self.releases[version]
        spec = self.specs[host] = self.servers[host] = release.system.server(host)
        for staged in self.releases.values():
            staged.forget(host)
        self.reinstall(host)
        return spec

    def with_programs(self, host: str, argv: Iterable[str]) -> list[str]:
        """Returns `argv` prefixed with the environment that finds the programs of the host's current release."""
        return self.release_on[host].with_programs(host, argv)

    def definition(self, host: str, release: InstalledRelease) -> dict[str, Any]:
        """Returns the description from which the host's injector starts and supervises this release's server."""
        spec = release.system.server(host)
        command = spec.command
        is_skewed = host in self._cluster.hosts_with(VDSO)
        server: dict[str, Any] = {
            "argv": spec.argv,
            "cwd": command.cwd,
            "env": release.environment(host) | ({} if spec.sandbox else command.env),
            "stdout": command.output,
            "stderr": command.output,
            "clock": command.clock if is_skewed else None,
            "supervisor": command.takes_wrappers,
            "reports_peers": bool(self._cluster.services),
            "proxy_ports": self._proxy_ports,
            "step_down_s": self._step_down_s,
            "stops_its_daemons": self._has_agent,  # our SIGTERM would keep a primary's last writes from its replicas
        }
        snapshots = host in self._cluster.hosts_with(SNAPSHOTS)
        if snapshots or host in self._cluster.hosts_with(SECCOMP):
            server["syncs"] = {"wrap_at": len(command.argv) if command.takes_wrappers else 0, "snapshots": snapshots}
        if command.restart_s is not None:
            server["restart_s"] = command.restart_s
        if host in self._cluster.services:
            server["service"] = True
        if spec.startup.restart != "no":
            server["restart"] = spec.startup.restart
        if health := self.health(host, release):
            server["health"] = health
        if command.exits:
            server["exits"] = [
                {"status": expected.status, "line": expected.line, "faults": list(expected.faults)}
                for expected in command.exits
            ]
        if command.reader:
            server["reader"] = list(command.reader)
        if command.clck is not None:
            server["clck"] = list(command.clck)
        if spec.step_down:
            server["step_down"] = release.with_programs(host, spec.step_down)
        return server | self._places(host, spec)

    def _places(self, host: str, spec: ServerSpec) -> dict[str, Any]:
        """Returns the fields of a server's definition that locate its state files, data and container."""
        places: dict[str, Any] = {}
        if spec.state_files:
            places["disk"] = [f"{glob.escape(self.directory)}/{path}" for path in spec.state_files.paths]
            places["watch"] = spec.state_files.parse_changed is not None
        if spec.data_dir:
            places["data"] = {"path": spec.data_dir, "installed": self._installed[host], "seed": self._seed}
        if spec.sandbox:
            return spec.sandbox.with_places(places, self.directory)
        return places

    def health(self, host: str, release: InstalledRelease) -> dict[str, Any]:
        """Returns the host's health check in the injector's format, or {} if it has none."""
        spec, trees = release.system.server(host), release.programs[host].trees if host in release.programs else {}
        check = health_check(spec, trees)
        return asdict(check) if check and check.test else {}
