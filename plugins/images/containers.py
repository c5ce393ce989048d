"""Describes a server that runs in a container. The fields have the names and meanings of Compose's keys.

A `Container` is an image together with overrides. It runs inside a host and shares that host's network, so network
faults work unchanged. A `Service` is a container with its DNS names and its startup dependencies.

    Service(
        name="etcd1",
        container=Container(image="quay.io/coreos/etcd:v3.5.21", command=("etcd", "--name=etcd1")),
        depends_on={"setup": "service_completed_successfully"},
    )

`container_on_host` runs the container on its host. Other commands on that host enter it with `exec_command`.
"""

from __future__ import annotations

import base64
import contextlib
import itertools
import json
import os
import stat
import zlib
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple

from onethrone.errors import UsageError
from onethrone.harness.hosts import STATE_DIRECTORY
from onethrone.harness.hosts.ssh.remote import CONNECTING_AT_ONCE
from onethrone.harness.systems.interface import Condition, Program, ServerSpec
from onethrone.harness.systems.packages import uploads
from onethrone.harness.systems.packages.program_cache import ProgramTree
from onethrone.harness.systems.sandbox import HealthCheck, HostShell, Sandbox, SandboxTraits
from onethrone.harness.util.process import signals
from onethrone.plugins.images import config, container_on_host, container_sysctls, static_addresses, tools

_TRY_CONTAINER = """
exec 2>&1
at=$1; while ! test -d "$at"; do at=$(dirname -- "$at"); done
at=$(mktemp -d -p "$at" .onethrone-XXXXXX) && cd "$at" && mkdir lower upper work root || exit 0
unshare --mount --uts --ipc --pid --fork --mount-proc \\
    mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work,userxattr overlay root 2>&1 | head -n 1
rm -rf "$at"
"""
LEAVE_OVERLAY = '[ "$(stat -f -c %T "$1")" != overlayfs ] || { mount -t tmpfs -o mode=755 tmpfs "$1" && echo mounted; }'
"""A script that covers the folder `$1` with a tmpfs if it is on overlayfs, and then prints a word.

A container's writable layer is the upper layer of an overlay, which the kernel does not accept on another overlay.
"""


class VolumeFile(NamedTuple):
    """A file in a volume, or a folder if `mode` says so. A UID or GID of -1 stands for the container's user."""

    mode: int
    content: bytes = b""
    uid: int = -1
    gid: int = -1


@dataclass(frozen=True, kw_only=True)
class Volume:
    """A file or a folder that is mounted in a container.  It is always a copy, and lasts as long as the run.

    Attributes:
        target: Its absolute path in the container.
        source: The absolute path on the controller of what it starts with.  Without one, it starts with what the image
            has at `target`.
        files: What it starts with, in place of `source`: by path, parents first.  "." is the volume itself.
        name: Volumes with the same name are one folder, even on different hosts.  Empty for one that is not shared.
        read_only: Whether the container cannot write to it.
        tmpfs: Whether it is in memory, and empty after each start.
        tmpfs_options: Mount options of that tmpfs, such as `size=8m` or `exec`.
        nocopy: Whether it starts empty, instead of with what the image has at `target`.
        host_path: Where its host keeps it, if not among the container's data: an absolute path, or one in the run's
            folder.  If nothing is there yet, it is created like any other volume.
    """

    target: str
    source: str = ""
    files: Mapping[str, VolumeFile] = field(default_factory=dict)
    name: str = ""
    read_only: bool = False
    tmpfs: bool = False
    tmpfs_options: Sequence[str] = ()
    nocopy: bool = False
    host_path: str = ""


@dataclass(frozen=True, kw_only=True)
class Container(Sandbox):
    """An image, and how to run it.  What is None or empty comes from the image.

    As a `ServerSpec.sandbox`, a `Command.argv` replaces both its entrypoint and its command. With
    `data_dir="container/data"`, faults affect its volumes and its writable layer.

    Attributes:
        image: A reference as Docker takes it, or the absolute path of an archive.
        build: The command with which the user makes the image, if no registry has it.
        entrypoint: Replaces the image's entrypoint, and drops the image's command.
        command: Replaces the image's command.
        environment: Variables to add to the image's.
        user: A name or a number, perhaps with `:GROUP`.
        group_add: More groups of that user, by name or number.
        cap_add: Capabilities to add, such as `IPC_LOCK`.  Only `container_on_host.ALLOWED_CAPABILITIES` are granted.
        cap_drop: Capabilities to remove from the default set, or `ALL`.
        no_new_privileges: Whether setuid programs gain no privileges.
        read_only: Whether its root file system is read-only.
        shm_size: The size of /dev/shm in bytes.  Default: 64 MB.
        sysctls: Kernel settings of the network.  Its host gets them, so they apply only in a lab.
        init: The path on the controller of a static program such as `docker-init`, which becomes process 1.
        working_dir: An absolute path in the container.
        hostname: What `hostname` prints in it.  Default: the name of its host.
        domainname: What `hostname -f` adds to that name.
        extra_hosts: More lines for its /etc/hosts, each a name and an address.
        qualified_names: Its DNS names of the form `NAME.NETWORK`.
        dns_host: Its host in a lab, if that host's DNS names must not resolve while it is stopped, as in Docker.
        nameserver: The address of its DNS resolver.  Default: that of its host.
        addresses: Its static IPv4 addresses.  Its host gets them, so they need a lab that is made for the run.
        networks: The networks that it is on, each with its static IPv4 address there, or with "".
        volumes: What is mounted in it.
        healthcheck: Replaces the image's.
        ulimits: The soft and the hard limit, by a name such as `nofile`.
        stop_signal: The signal that asks it to exit, such as `SIGINT`.
        name: The name of the image among the server's programs.
    """

    image: str
    build: str = ""
    entrypoint: Sequence[str] | None = None
    command: Sequence[str] | None = None
    environment: Mapping[str, str] = field(default_factory=dict)
    user: str = ""
    group_add: Sequence[str] = ()
    cap_add: Sequence[str] = ()
    cap_drop: Sequence[str] = ()
    no_new_privileges: bool = False
    read_only: bool = False
    shm_size: int = 0
    sysctls: Mapping[str, str] = field(default_factory=dict)
    init: str = ""
    working_dir: str = ""
    hostname: str = ""
    domainname: str = ""
    extra_hosts: Sequence[tuple[str, str]] = ()
    qualified_names: Sequence[str] = ()
    dns_host: str = ""
    nameserver: str = ""
    addresses: Sequence[str] = ()
    networks: Mapping[str, str] = field(default_factory=dict)
    volumes: Sequence[Volume] = ()
    healthcheck: HealthCheck | None = None
    ulimits: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    stop_signal: str = ""
    name: str = "image"

    plugin = "images"
    noun = "container"
    start_error = container_on_host.NOT_STARTED

    @property
    def traits(self) -> SandboxTraits:
        """Describes the container to the harness."""
        shared = [f"the shared volume {volume.target}" for volume in self.volumes if volume.name]
        return SandboxTraits(
            title=f"the image {self.image}",
            dns_names=(self.hostname, *self.qualified_names),
            networks=self.networks,
            configuration=(*(self.entrypoint or ()), *(self.command or ()), *self.environment.values()),
            addresses=self.addresses,
            lab_needs=[*shared, *(f"the address {address}" for address in self.addresses)],
            why_no_data_faults=self._why_no_data_faults(),
        )

    def _why_no_data_faults(self) -> str | None:
        written = [volume for volume in self.volumes if not (volume.read_only or volume.tmpfs)]
        if written and all(volume.name for volume in written):  # faults never change a shared volume
            return (
                f"the server's data may be in {written[0].target}, which it shares with other services; give the "
                "server its own volume"
            )
        return None

    def launcher(self, directory: str) -> Sequence[str]:
        """Returns the command that starts the container on its host."""
        return container_on_host.launcher(directory, "run")

    def programs(self) -> list[Program]:
        """Returns the image and the sources of the volumes."""
        sources = [Program(name, upload=source, is_data=True) for name, source in self.uploads().items()]
        return [Program(self.name, image=self.image, build=self.build), *sources]

    def runtime(self) -> Program:
        """Returns crun."""
        return tools.for_hosts("crun")

    def health_check(self, directory: str, trees: Mapping[Program, ProgramTree]) -> HealthCheck | None:
        """Returns the container's health check, or else the image's. Raises UnavailableProgram."""
        images = (config.read(tree).config for program, tree in trees.items() if program.name == self.name)
        check = self.healthcheck or next(map(_image_health_check, images), None)
        return replace(check, test=exec_command(directory, check.test)) if check and check.test else None

    def with_places(self, places: Mapping[str, Any], directory: str) -> dict[str, Any]:
        """Adds the container's folder, and the layers that data faults have to know about."""
        extended = {**places, "container": f"{directory}/{container_on_host.FOLDER}"}
        if "data" in places:
            extended["data"] = {**places["data"], "layers": container_on_host.layers(directory, self.name)}
        return extended

    @classmethod
    def check_hosts(cls, run_on_each: Callable[[str], Mapping[str, str]]) -> None:
        """Raises UsageError if a host cannot create a container's namespaces and overlay mount."""
        reasons = run_on_each(_TRY_CONTAINER)
        if unable := {name: why[:300] for name, why in reasons.items() if why}:
            raise UsageError(
                f"{', '.join(unable)}: cannot start containers: {next(iter(unable.values()))}",
                remedy="Use a lab, or hosts with Linux 5.11 or later on which root has SYS_ADMIN.\n  "
                "The hosts' files must not be on an overlay themselves: inside Docker, make /var/tmp a volume.",
            )

    @classmethod
    def prepare_hosts(
        cls, remotes: Mapping[str, HostShell], sandboxes: Mapping[str, Sandbox], *, is_lab: bool
    ) -> Sequence[str]:
        """Gives the hosts of a lab their containers' static addresses, sysctls and a usable file system.

        Other hosts are left alone.
        """
        containers = {host: sandbox for host, sandbox in sandboxes.items() if isinstance(sandbox, Container)}
        sysctls = {host: container.sysctls for host, container in containers.items()}
        if is_lab:
            static_addresses.assign(remotes, {host: container.addresses for host, container in containers.items()})
            return [*_leave_overlay(remotes, containers), *container_sysctls.apply(remotes, sysctls)]
        if any(sysctls.values()):
            return ["`sysctls` is ignored, because Onethrone changes kernel settings only in a lab"]
        return []

    def uploads(self) -> dict[str, str]:
        """Returns the local paths to upload for the volumes, by the name that each gets among the server's programs."""
        return {_upload_name(volume): volume.source for volume in self._mounts() if os.path.exists(volume.source)}

    def _mounts(self) -> list[Volume]:
        """Returns the volumes, plus a read-only mount of the `init` program if there is one."""
        if self.init:
            return [*self.volumes, Volume(target=container_on_host.INIT, source=self.init, read_only=True)]
        return list(self.volumes)

    def files(self, environment: Mapping[str, str]) -> dict[str, Callable[[], bytes]]:
        """Returns the launcher and its configuration, as `ServerSpec.files`. `environment` has extra variables."""
        return {
            container_on_host.PROGRAM: Path(container_on_host.__file__).read_bytes,
            container_on_host.CONFIGURATION: lambda: json.dumps(self._configuration(environment)).encode(),
        }

    def _configuration(self, environment: Mapping[str, str]) -> dict[str, Any]:
        """Returns the content of container.json, with these extra environment variables."""
        volumes = [asdict(volume) | _origin(volume) for volume in self._mounts()]
        return asdict(self) | {"environment": {**self.environment, **environment}, "volumes": volumes}


@dataclass(frozen=True, kw_only=True)
class Service:
    """One service of a Compose file.  It gets a host of its own.

    Attributes:
        name: Its key in the file.  Other services can look it up.
        container: What it runs.
        aliases: Its other names: `container_name`, `hostname`, and the aliases of its networks.
        ports: The container's ports that the file publishes or exposes.  None of them is published in a lab.
        published_ports: Those of `ports` that the file publishes.
        port_mapping: Maps each port that Compose would publish on the user's machine to the container's port.
        depends_on: What has to be true of other services before it first starts.
        restart: Compose's policy: `no`, `always`, `on-failure`, `on-failure:COUNT` or `unless-stopped`.
        built_from: The same for all services whose images are built from one Dockerfile.  Empty without a `build`.
    """

    name: str
    container: Container
    aliases: Sequence[str] = ()
    ports: Sequence[int] = ()
    published_ports: Sequence[int] = ()
    port_mapping: Mapping[int, int] = field(default_factory=dict)
    depends_on: Mapping[str, Condition] = field(default_factory=dict)
    restart: str = "no"
    built_from: str = ""


def _leave_overlay(remotes: Mapping[str, HostShell], hosts: Collection[str]) -> list[str]:
    """Keeps these hosts' files in memory if the lab is on overlayfs, and then returns a notice. Raises HostError."""
    command = ["sh", "-c", LEAVE_OVERLAY, "sh", STATE_DIRECTORY]
    outputs = signals.thread_map(
        lambda host: remotes[host].run(command, idempotent=True).stdout, hosts, CONNECTING_AT_ONCE
    )
    if any(outputs):
        return ["/var/tmp is on overlayfs, so the containers' files are in memory; to use a disk, make it a volume"]
    return []


def container_in(spec: ServerSpec) -> Container | None:
    """Returns the container that a server or service runs in, or None."""
    return spec.sandbox if isinstance(spec.sandbox, Container) else None


def _image_health_check(image: config.ImageConfig) -> HealthCheck:
    """Converts an image's HEALTHCHECK, filling in Docker's defaults. Its `test` is empty if the image has none."""
    own, usual = image.healthcheck or config.Healthcheck(), HealthCheck(test=())
    kind, *words = own.test or ["NONE"]
    return HealthCheck(
        test={"CMD": words, "CMD-SHELL": [*(image.shell or ("/bin/sh", "-c")), *words]}.get(kind, ()),
        interval_s=own.interval / 1e9 or usual.interval_s,
        timeout_s=own.timeout / 1e9 or usual.timeout_s,
        retries=own.retries or usual.retries,
        start_period_s=own.start_period / 1e9,
    )


def exec_command(directory: str, argv: Sequence[str]) -> list[str]:
    """Returns the command that runs `argv` in a server's container, like `docker exec`. Run it as root on the host.

    The program gets the server's user, environment and working directory. Its standard streams and exit status are
    passed through; the status is 125 if the container is not running. Killing the command kills the program, and faults
    affect neither.

    Args:
        directory: The `Node.directory` of the server.
        argv: A program of the image, and its arguments.
    """
    return [*container_on_host.launcher(directory, "exec"), *argv]


def _upload_name(volume: Volume) -> str:
    """Returns the name of the volume's source among the server's programs. It is derived from the source's path."""
    return f"volume-{zlib.crc32(os.fsencode(volume.source)):08x}"


def _origin(volume: Volume) -> dict[str, Any]:
    """Returns the keys of container.json that give a volume's initial content. Raises UsageError.

    An upload loses its modes and owners, so any unusual ones are listed separately under `attributes`.
    """
    if volume.files:
        contents = {name: base64.b64encode(file.content).decode() for name, file in volume.files.items()}
        folders = {name: None for name, file in volume.files.items() if stat.S_ISDIR(file.mode)}
        modes = {name: (file.mode & 0o777, file.uid, file.gid) for name, file in volume.files.items()}
        return {"files": contents | folders, "attributes": modes}
    if not os.path.exists(volume.source):  # Docker makes an empty folder of a source that is missing
        return {"attributes": {}} if volume.source else {}
    source, attributes = Path(volume.source), {}
    with contextlib.suppress(OSError):  # the upload reports unreadable files
        for path in itertools.chain([source], uploads.contents(source) if source.is_dir() else ()):
            status = source.stat() if path is source else path.lstat()
            mode, is_ours = status.st_mode & 0o777, status.st_uid == os.geteuid()
            if path is source or not (stat.S_ISLNK(status.st_mode) or (is_ours and mode in (0o644, 0o755))):
                owner = (-1, -1) if is_ours else (status.st_uid, status.st_gid)
                attributes[str(path.relative_to(source))] = (mode, *owner)
    return {"upload": _upload_name(volume), "attributes": attributes}
