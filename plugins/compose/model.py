"""The Compose keys that a lab supports, in the long form that `config` prints, and their conversion to services."""

from __future__ import annotations

import collections
import hashlib
import os
import posixpath
import re
import stat
from collections.abc import Iterator, Mapping
from typing import Annotated

import msgspec
from msgspec import Meta, field

from onethrone.harness.systems.interface import Condition
from onethrone.harness.systems.logs.log_parsing import go_duration_s
from onethrone.nemesis.injector.network.resolver import NAME
from onethrone.plugins.compose.mounts import Tree
from onethrone.plugins.images import tools
from onethrone.plugins.images.containers import Container, Service, Volume, VolumeFile
from onethrone.systems import HealthCheck

HOSTNAME_MAX = 63
SERVICES_MAX = 64
"""Maximum number of containers of a project."""
_POLICIES = {"none": "no", "any": "always"}
_TMPFS_OPTION = re.compile(r"size=\d+[kmgKMG%]?|mode=[0-7]+|[ug]id=\d+|exec|ro")
_NETWORK_SYSCTL = re.compile(r"net\.(ipv4|core)(\.[\w-]+)+", re.ASCII)

Name = Annotated[str, Meta(pattern=r"^\w[\w.-]{0,199}\Z")]
Count = Annotated[int, Meta(ge=0, le=10_000)]


class _Table(msgspec.Struct, frozen=True, omit_defaults=True):
    """The base class of all Compose tables. Undeclared keys are dropped, so they never reach a run's copy."""


class _TmpfsOptions(_Table, frozen=True):
    """The `tmpfs` options of a mount: its size in bytes, and its file mode."""

    size: int = 0
    mode: int = 0


class _VolumeOptions(_Table, frozen=True):
    """The `volume` options of a mount."""

    nocopy: bool = False


class Mount(_Table, frozen=True):
    """One entry of a service's `volumes`: a bind mount, a named volume or a tmpfs."""

    type: str
    target: str
    source: str = ""
    read_only: bool = False
    tmpfs: _TmpfsOptions = _TmpfsOptions()
    volume: _VolumeOptions = _VolumeOptions()


class Grant(_Table, frozen=True):
    """A service's use of a secret or a config."""

    source: str
    target: str = ""
    uid: int = -1
    gid: int = -1
    mode: int | Annotated[str, Meta(pattern=r"^(0o)?[0-7]+\Z")] = 0o444
    """Newer releases of Compose print it as octal text."""


class _GrantMount(Mount, frozen=True, kw_only=True):
    """A read-only mount that makes a secret or a config available in a container."""

    grant: Grant

    def file(self, text: str) -> VolumeFile:
        """Returns the file that the container sees, with `text` as its content and the grant's mode and owner."""
        mode = int(self.grant.mode, 8) if isinstance(self.grant.mode, str) else self.grant.mode
        return VolumeFile(
            stat.S_IFREG | mode & 0o777, text.encode(errors="surrogateescape"), self.grant.uid, self.grant.gid
        )


class Content(_Table, frozen=True):
    """The source of a secret or a config: a local file, an environment variable, or inline text."""

    file: str = ""
    environment: str = ""
    content: str = ""


class _Check(_Table, frozen=True):
    """A service's `healthcheck`, with Docker's defaults."""

    test: list[str] = field(default_factory=list)
    disable: bool = False
    interval: str = "30s"
    timeout: str = "30s"
    retries: int = 3
    start_period: str = "0s"


class _Dependency(_Table, frozen=True):
    """One entry of a service's `depends_on`."""

    condition: Condition


class _Network(_Table, frozen=True):
    """One entry of a service's `networks`."""

    aliases: list[str] = field(default_factory=list)
    ipv4_address: str = ""
    ipv6_address: str = ""


class _NetworkDefinition(_Table, frozen=True):
    """One entry of the top-level `networks`."""

    name: str = ""


class _Port(_Table, frozen=True):
    """One entry of a service's `ports`. `target` is the port inside the container."""

    target: int
    protocol: str = "tcp"
    published: int | str = ""


class _Limit(_Table, frozen=True):
    """One entry of a service's `ulimits`."""

    soft: int = 0
    hard: int = 0


class _RestartPolicy(_Table, frozen=True):
    """A service's `deploy.restart_policy`."""

    condition: str = ""
    max_attempts: int = 0


class _Placement(_Table, frozen=True):
    """A service's `deploy.placement`."""

    constraints: list[str] = field(default_factory=list)


class _Deploy(_Table, frozen=True):
    """A service's `deploy` table."""

    placement: _Placement = field(default_factory=_Placement)
    replicas: Count = 1
    restart_policy: _RestartPolicy = _RestartPolicy()


class _Build(_Table, frozen=True):
    """A service's `build` table."""

    context: str = "."
    dockerfile: str = "Dockerfile"
    target: str = ""


class Entry(_Table, frozen=True):
    """One entry of `services`."""

    image: str = ""
    build: _Build | None = None
    entrypoint: list[str] | None = None
    command: list[str] | None = None
    environment: dict[str, str | None] = field(default_factory=dict)
    user: str = ""
    group_add: list[str] = field(default_factory=list)
    cap_add: list[str] = field(default_factory=list)
    cap_drop: list[str] = field(default_factory=list)
    security_opt: list[str] = field(default_factory=list)
    read_only: bool = False
    shm_size: int = 0
    sysctls: dict[str, str] = field(default_factory=dict)
    init: bool = False
    working_dir: str = ""
    hostname: str = ""
    domainname: str = ""
    container_name: str = ""
    links: list[str] = field(default_factory=list)
    extra_hosts: list[str] = field(default_factory=list)
    networks: dict[str, _Network | None] = field(default_factory=dict)
    ports: list[_Port] = field(default_factory=list)
    expose: list[str] = field(default_factory=list)
    volumes: list[Mount] = field(default_factory=list)
    tmpfs: list[str] = field(default_factory=list)
    secrets: list[Grant] = field(default_factory=list)
    configs: list[Grant] = field(default_factory=list)
    healthcheck: _Check | None = None
    depends_on: dict[str, _Dependency] = field(default_factory=dict)
    restart: str = ""
    ulimits: dict[str, int | _Limit] = field(default_factory=dict)
    stop_signal: str = ""
    scale: Count | None = None
    deploy: _Deploy = field(default_factory=_Deploy)

    @property
    def replicas(self) -> int:
        """The number of containers that this service runs. `scale` overrides `deploy.replicas`."""
        return self.deploy.replicas if self.scale is None else self.scale

    @property
    def node(self) -> str:
        """The Docker Swarm node that this service is pinned to, or "" if it may run anywhere."""
        pins = (re.fullmatch(r"node\.(?:hostname|id) *== *(\S+)", text) for text in self.deploy.placement.constraints)
        return next((pin[1] for pin in pins if pin), "")

    @property
    def addresses(self) -> list[str]:
        """The service's static IPv4 and IPv6 addresses, on all of its networks."""
        networks = filter(None, self.networks.values())
        return [address for each in networks for address in (each.ipv4_address, each.ipv6_address) if address]


class Model(_Table, frozen=True):
    """A whole Compose project."""

    name: Name
    services: dict[Name, Entry] = field(default_factory=dict)
    networks: dict[str, _NetworkDefinition | None] = field(default_factory=dict)
    secrets: dict[str, Content] = field(default_factory=dict)
    configs: dict[str, Content] = field(default_factory=dict)

    def image_of(self, service: str) -> str:
        """Returns a service's image name. If it only has `build`, this is the name that Compose would give it."""
        return self.services[service].image or f"{self.name}-{service}"

    def build_of(self, service: str) -> str:
        """Returns "DOCKERFILE#TARGET" for the build that produces a service's image, or "" if it is not built.

        The build may belong to another service with the same image. Build `args` are ignored.
        """
        image = self.image_of(service).removesuffix(":latest")
        users = (entry for name, entry in self.services.items() if self.image_of(name).removesuffix(":latest") == image)
        build = next((entry.build for entry in users if entry.build), None)
        return f"{posixpath.normpath(posixpath.join(build.context, build.dockerfile))}#{build.target}" if build else ""

    def containers_of(self, service: str) -> list[str]:
        """Returns the names of a service's containers: `db` for one replica, or `db-1`, `db-2` and so on."""
        count = self.services[service].replicas if service in self.services else 0
        return [service] if count == 1 else [f"{service}-{number}" for number in range(1, count + 1)]

    def aliases_of(self, service: str, number: int) -> Iterator[str]:
        """Yields the host names that Docker would give to replica `number` (from 1). Some may be empty strings."""
        entry = self.services[service]
        yield from (service, entry.container_name or f"{self.name}-{service}-{number}", entry.hostname)
        if entry.hostname and entry.domainname:
            yield f"{entry.hostname}.{entry.domainname}"
        for network in filter(None, entry.networks.values()):
            yield from network.aliases
        for other in self.services.values():
            links, hosts = [link.partition(":") for link in other.links], [h.partition("=") for h in other.extra_hosts]
            yield from (alias for target, _, alias in links if target == service)
            yield from (alias for alias, _, address in hosts if address in entry.addresses)

    def qualified_names_of(self, service: str, number: int) -> Iterator[str]:
        """Yields each alias of a replica followed by a network name, as in `db.shop_default`.

        Docker resolves these names too.
        """
        for key in self.services[service].networks:
            network = (self.networks.get(key) or _NetworkDefinition()).name or f"{self.name}_{key}"
            names = (f"{alias}.{network}".lower() for alias in self.aliases_of(service, number))
            yield from filter(NAME.fullmatch, names)

    def extra_hosts_of(self, service: str) -> Iterator[tuple[str, str]]:
        """Yields the (name, address) pairs to add to a service's /etc/hosts.

        Names of services are left to DNS. In `extra_hosts`, they usually point to a published port on the user's
        machine, which a lab cannot reach.
        """
        known = {alias for name in self.services for alias in self.aliases_of(name, 1)}
        for text in self.services[service].extra_hosts:
            name, _, address = text.partition("=")
            if address != "host-gateway" and (name not in known or address.startswith("127.")):
                yield name, address

    def mounts_of(self, service: str) -> Iterator[tuple[str, Mount, Content]]:
        """Yields (Compose key, mount, content) for each volume, tmpfs, secret and config of a service.

        The content is empty unless it comes from the controller.
        """
        entry = self.services[service]
        for mount in entry.volumes:
            yield "volumes", mount, Content(file=mount.source if mount.type == "bind" else "")
        for text in entry.tmpfs:
            yield "tmpfs", Mount("tmpfs", text.partition(":")[0]), Content()
        tables = (
            ("secrets", entry.secrets, self.secrets, "/run/secrets"),
            ("configs", entry.configs, self.configs, "/"),
        )
        for key, grants, contents, folder in tables:
            for grant in grants:
                target = posixpath.join(folder, grant.target or grant.source)
                mount = _GrantMount("bind", target, grant.source, read_only=True, grant=grant)
                yield key, mount, contents.get(grant.source, Content())


def services(model: Model, build: str, trees: Mapping[str, Tree], secrets: Mapping[str, str]) -> dict[str, Service]:
    """Converts a project into one `Service` per container, by container name.

    `build` is the command that builds the project's images. `trees` has the saved mounts by source path, and `secrets`
    has the secret values by variable.
    """
    volumes = _volumes(model, trees, secrets)
    return {
        own: Service(
            name=own,
            container=_container(model, name, number, volumes[name], build),
            aliases=tuple(alias for alias in dict.fromkeys(model.aliases_of(name, number)) if alias and alias != own),
            ports=tuple(dict.fromkeys(_ports(entry))),
            published_ports=_published_ports(entry),
            port_mapping=dict(_port_mapping(entry)),
            depends_on={
                replica: dependency.condition
                for other, dependency in entry.depends_on.items()
                for replica in model.containers_of(other)
            },
            restart=_restart(entry),
            built_from=model.build_of(name),
        )
        for name, entry in model.services.items()
        for number, own in enumerate(model.containers_of(name), 1)
    }


def _container(model: Model, name: str, number: int, volumes: list[Volume], build: str) -> Container:
    """Returns the container for replica `number` (from 1) of the service `name`."""
    entry, own = model.services[name], model.containers_of(name)[number - 1]
    return Container(
        image=model.image_of(name),
        build=build if entry.build else "",
        entrypoint=None if entry.entrypoint is None else tuple(entry.entrypoint),
        command=None if entry.command is None else tuple(entry.command),
        environment={key: value for key, value in entry.environment.items() if value is not None},
        user=entry.user,
        group_add=tuple(entry.group_add),
        cap_add=tuple(name.upper().removeprefix("CAP_") for name in entry.cap_add),
        cap_drop=tuple(name.upper().removeprefix("CAP_") for name in entry.cap_drop),
        no_new_privileges=any(re.fullmatch("no-new-privileges([:=]true)?", option) for option in entry.security_opt),
        read_only=entry.read_only,
        shm_size=entry.shm_size,
        sysctls={key: value for key, value in entry.sysctls.items() if _NETWORK_SYSCTL.fullmatch(key)},
        init=tools.container_init() if entry.init else "",
        working_dir=entry.working_dir,
        hostname=entry.hostname or own[:HOSTNAME_MAX],
        domainname=entry.domainname,
        extra_hosts=tuple(model.extra_hosts_of(name)),
        qualified_names=tuple(dict.fromkeys(model.qualified_names_of(name, number))),
        addresses=tuple(address for address in entry.addresses if ":" not in address),
        networks={name: one.ipv4_address if one else "" for name, one in entry.networks.items()},
        volumes=tuple(volumes),
        healthcheck=_health_check(entry.healthcheck) if entry.healthcheck else None,
        ulimits={
            key: (limit, limit) if isinstance(limit, int) else (limit.soft, limit.hard)
            for key, limit in entry.ulimits.items()
        },
        stop_signal=entry.stop_signal,
    )


def _volumes(model: Model, trees: Mapping[str, Tree], secrets: Mapping[str, str]) -> dict[str, list[Volume]]:
    """Returns the volumes of each service.

    A volume or folder is shared between containers if it is mounted more than once on the same Swarm node, and at least
    one mount is writable.
    """
    mounts = [(name, mount, content) for name in model.services for _, mount, content in model.mounts_of(name)]
    nodes = {name: entry.node for name, entry in model.services.items()}
    first = min(filter(None, nodes.values()), default="")  # unpinned services run on this node
    suffix = {name: "" if node in ("", first) else f"@{node}" for name, node in nodes.items()}
    uses: collections.Counter[str] = collections.Counter()
    for name, mount, _ in mounts:
        uses[mount.source + suffix[name]] += model.services[name].replicas
    written = {mount.source for _, mount, _ in mounts if mount.source and not mount.read_only}
    volumes: dict[str, list[Volume]] = {name: [] for name in model.services}
    for name, mount, content in mounts:
        tree = trees.get(content.file, {})
        if isinstance(mount, _GrantMount) and not content.file:
            tree = {".": mount.file(secrets.get(content.environment, content.content))}
        source = "" if tree else content.file
        is_folder = stat.S_ISDIR(tree["."].mode) if tree else not os.path.isfile(source)
        place = mount.source + suffix[name]
        is_plain = mount.type == "volume" and re.fullmatch(r"\w[\w.-]{0,99}", place, re.ASCII)
        label = place if is_plain else f"folder-{hashlib.sha256(place.encode()).hexdigest()[:8]}"
        is_shared = is_folder and mount.source in written and uses[place] > 1
        volumes[name].append(
            Volume(
                target=target_of(mount),
                source=source,
                files=tree,
                name=label if is_shared else "",
                read_only=mount.read_only,
                tmpfs=mount.type == "tmpfs",
                tmpfs_options=tuple(_tmpfs_options(model.services[name], mount)),
                nocopy=mount.volume.nocopy,
            )
        )
    return volumes


def _tmpfs_options(entry: Entry, mount: Mount) -> Iterator[str]:
    """Yields a mount's supported tmpfs options, from the short (`tmpfs`) or the long (`volumes`) syntax."""
    for text in entry.tmpfs:
        target, _, options = text.partition(":")
        if target == mount.target:
            yield from filter(_TMPFS_OPTION.fullmatch, options.split(","))
    if mount.tmpfs.size:
        yield f"size={mount.tmpfs.size}"
    if mount.tmpfs.mode:
        yield f"mode={mount.tmpfs.mode:o}"


def target_of(mount: Mount) -> str:
    """Returns the normalized absolute path of a mount inside the container."""
    return posixpath.normpath("/" + mount.target.lstrip("/"))


def _published_ports(entry: Entry) -> tuple[int, ...]:
    """Returns the container's TCP ports from `ports`, once each."""
    return tuple(dict.fromkeys(port.target for port in entry.ports if port.protocol == "tcp"))


def _ports(entry: Entry) -> Iterator[int]:
    """Yields the container's TCP ports from `ports` and `expose`, with ranges expanded."""
    yield from _published_ports(entry)
    for text in entry.expose:
        if match := re.fullmatch(r"(\d{1,5})(?:-(\d{1,5}))?(?:/tcp)?", text):
            yield from range(int(match[1]), int(match[2] or match[1]) + 1)


def _port_mapping(entry: Entry) -> Iterator[tuple[int, int]]:
    """Yields (host port, container port) for each TCP port in a service's `ports` that has one fixed host port."""
    for port in entry.ports:
        if port.protocol == "tcp" and re.fullmatch(r"[0-9]{1,5}", str(port.published)):
            yield int(port.published), port.target


def _restart(entry: Entry) -> str:
    """Returns a service's restart policy in the form of `docker run --restart`. `deploy` overrides `restart`."""
    deployed = entry.deploy.restart_policy
    if deployed.condition == "on-failure" and deployed.max_attempts:
        return f"on-failure:{deployed.max_attempts}"
    policy = deployed.condition or entry.restart or "no"
    return _POLICIES.get(policy, policy)


def _health_check(check: _Check) -> HealthCheck | None:
    """Converts a `healthcheck` table. Returns None if it has no test and only retimes the image's own check."""
    if check.disable:
        test = ["NONE"]
    else:
        test = check.test or [""]
    kind, *words = test
    if not kind:
        return None
    return HealthCheck(
        test=("/bin/sh", "-c", " ".join(words)) if kind == "CMD-SHELL" else tuple(words),
        interval_s=go_duration_s(check.interval) or 30.0,
        timeout_s=go_duration_s(check.timeout) or 30.0,
        retries=check.retries or 3,
        start_period_s=go_duration_s(check.start_period) or 0,
    )
