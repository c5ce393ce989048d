"""The system plug-in that runs a system file, as in `onethrone run --system ./thing.toml`."""

from __future__ import annotations

import json
import posixpath
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Annotated, Any, Protocol

import msgspec

from onethrone.checker.model.replication import Replication
from onethrone.checker.text.vocabulary import Vocabulary
from onethrone.errors import UsageError
from onethrone.harness.systems import oldest_releases
from onethrone.harness.systems.interface import (
    RUN_S,
    ClientSpec,
    Command,
    Ensemble,
    EventLines,
    Features,
    GuaranteeSpec,
    MemberRoles,
    Node,
    Profile,
    Program,
    ServerPort,
    ServerSpec,
    Startup,
    System,
    SystemSettings,
    Timing,
)
from onethrone.harness.util.filesystem import files
from onethrone.nemesis.fault_types.to_clients import TO_CLIENTS
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.plugins.images.container_on_host import DATA_DIR
from onethrone.plugins.images.containers import Container
from onethrone.plugins.system_files import (
    clients_on_host,
    commands_on_host,
    forks_on_host,
    guarantees,
    images,
    in_force,
    programs,
    roles,
    services,
    sources,
    steps_on_host,
)
from onethrone.plugins.system_files.clients import CommandClients
from onethrone.plugins.system_files.events import from_patterns
from onethrone.plugins.system_files.log import LOG, PatternLogParser, unwrap
from onethrone.plugins.system_files.membership import KEYS, MemberCommands
from onethrone.plugins.system_files.names import NameIndex
from onethrone.plugins.system_files.patterns import PatternSet
from onethrone.plugins.system_files.placeholders import fill, uses_names
from onethrone.plugins.system_files.schema import parse, read_document
from onethrone.plugins.system_files.state import ROLE_KEYS
from onethrone.plugins.system_files.tables import (
    SERVER_COMMANDS,
    AsStoreTable,
    AssumedTable,
    Patterns,
    StoredTable,
    SystemFile,
)
from onethrone.systems import Reconfiguration, RoutedClient, Threshold, Timeout, releases_of, service

if TYPE_CHECKING:
    from onethrone.plugins.attach.system import ConfiguredServers, RunningServer

PROGRAM, COMMANDS = "commands_on_host.py", "commands.json"
STEPS_PROGRAM = "steps_on_host.py"
STEP_DOWN_S = 15.0
"""Seconds after which `step_down` is killed. The injector stops waiting for its answer earlier."""

NO_CLOCK = "the system file sets `skew_clock = false`"


def load_class(path: Path) -> type[System]:
    """Builds the plug-in class for a system file. Its docstring is the file's first comment. Raises UsageError."""
    document = read_document(path)
    file = parse(document, path)
    description = first_comment(path) or file.title
    settings_type = settings_class(file.name, file.settings, file.shortest_timeouts, file.thresholds, file.own_names)

    class FromFile(TomlSystem):
        __doc__ = description
        Settings = settings_type
        OLDEST_RELEASES = file.oldest_releases

        def __init__(self, settings: SystemSettings, ensemble: Ensemble) -> None:
            values = self._settings = msgspec.structs.asdict(settings)
            if "minority" in values and ensemble.nodes:
                values["minority"] = (len(ensemble.initial_nodes) - 1) // 2
            assumed = getattr(settings, "ASSUMED", None)
            # The user did not choose the effective settings of attached servers, so `[refusals]` does not apply.
            written = document | {"refusals": {}} if assumed else document
            try:
                configured = with_settings(file, partial(parse, written, path), values)
            except UsageError:
                if assumed:
                    from onethrone.plugins.attach.system import WHERE  # only attached servers have these settings

                    in_force.require_in_range(file, assumed.settings, partial(parse, written, path), WHERE)
                raise
            if assumed:
                configured = msgspec.structs.replace(configured, assumed=assumed, ports=assumed.ports)
            else:
                _require_enough_servers(configured, ensemble)
                _require_ineligible_hosts(configured, file, ensemble)
            super().__init__(configured, ensemble, attached=hasattr(settings, "ASSUMED"))
            self._poller_has_clients = getattr(settings, "GETS_CLIENTS", False)

        def read_configuration(self, servers: Mapping[str, RunningServer]) -> ConfiguredServers:
            """Returns the configuration of attached servers, from `[in_force]` or the file.

            Implements `SupportsAttach`.
            """
            from onethrone.plugins.attach.system import ConfiguredServers
            from onethrone.plugins.system_files import attach

            assumed = attach.read_attached_settings(self._file, servers)
            if not self._file.in_force.command:
                attach.require_listening(servers, self._file.ports, path)
            # Marks servers that a run attaches to. They count as started from the beginning, and outlive our program.
            marks = {"ASSUMED": assumed, "GETS_CLIENTS": any(server.gets_clients for server in servers.values())}
            running = msgspec.defstruct("AlreadyRunning", [], bases=(settings_type,), namespace=marks)
            sids = {host: sid for sid, host in enumerate(servers, 1)}
            settings = running(**self._settings | assumed.settings)
            names = self._file.in_force.names
            return ConfiguredServers(settings, sids, {}, client_ports=assumed.client_ports, setting_names=names)

    class WithReleases(FromFile):
        __doc__ = description

        def releases(self) -> tuple[str, ...]:
            """Returns the supported releases that the setting `version` can select. Implements `Versioned`."""
            program = programs.versioned_program(document, path, self._file.settings)
            return oldest_releases.supported(type(self), releases_of(program)) if program else ()

    return WithReleases if programs.versioned_program(document, path, file.settings) else FromFile


def _require_enough_servers(file: SystemFile, ensemble: Ensemble) -> None:
    """Raises UsageError if a write needs more replicas than exist. The checker would then never expect a write."""
    replication = file.replication
    if replication and 0 < len(ensemble.nodes) <= replication.replicas_required:
        raise UsageError(
            f"{replication.replicas_name} makes each write wait for {replication.replicas_required + 1} servers, "
            f"but the cluster has only {len(ensemble.nodes)}",
            remedy="Lower that setting, or use more hosts.",
        )


def _require_ineligible_hosts(file: SystemFile, default: SystemFile, ensemble: Ensemble) -> None:
    """Raises UsageError if a setting bars a host from promotion that the run does not have, and so has no effect."""
    replication = services.replication_of(file, ensemble.nodes, attached=False)
    if not (replication and default.replication and ensemble.nodes and ensemble.is_under_test):
        return
    named = (host for host in replication.ineligible if host not in " ".join(default.replication.ineligible))
    if unknown := [host for host in named if host not in ensemble.nodes]:
        raise UsageError(
            f"{unknown[0]} is listed as a server that is never promoted, but the run has no such host",
            remedy=f"Choose from {', '.join(ensemble.nodes)}.",
        )


def settings_class(
    system: str,
    defaults: Mapping[str, Any],
    timeouts: Mapping[str, float],
    thresholds: Mapping[str, Threshold],
    own_names: Mapping[str, str] | None = None,
) -> type[msgspec.Struct]:
    """Builds the `Settings` struct for the system named `system`, with one field for each entry of `defaults`.

    `timeouts` has the minimum of each setting that `--speedup` shortens. `thresholds` marks those that
    `--low-thresholds` lowers. `own_names` becomes `SystemSettings.OWN_NAMES`.
    """
    hints: dict[str, Any] = {name: type(default) for name, default in defaults.items()}
    hints |= {name: Annotated[hints[name], Timeout(shortest)] for name, shortest in timeouts.items()}
    hints |= {name: Annotated[hints[name], mark] for name, mark in thresholds.items()}
    fields = [(name, hints[name], default) for name, default in defaults.items()]
    namespace = {"SYSTEM": system, "OWN_NAMES": own_names or {}}
    return msgspec.defstruct("Settings", fields, bases=(SystemSettings,), namespace=namespace)


class _HasSettings(Protocol):
    """A parsed system file or lease file."""

    @property
    def settings(self) -> Mapping[str, Any]:
        """The value of each setting, by name."""


def with_settings[File: _HasSettings](
    file: File, parse_with: Callable[[Mapping[str, Any]], File], values: Mapping[str, Any]
) -> File:
    """Returns the file parsed again with `parse_with(values)`, or `file` itself if `values` change no setting.

    `file` is valid with its defaults, so a UsageError from parsing it again points the user to the changed values.
    """
    changed = [f"{name} = {value!r}" for name, value in values.items() if value != file.settings[name]]
    try:
        return parse_with(values) if changed else file
    except UsageError as error:
        remedy = (
            f"The file is valid with its default settings, so check the values that you changed: {', '.join(changed)}."
        )
        raise UsageError(error.texts["message"], where=error.texts["where"], remedy=remedy) from None


def first_comment(path: Path) -> str:
    """Returns the text of the comment on a file's first line, or "" if that line is not a comment."""
    line = files.read_text(path).partition("\n")[0]
    return line.lstrip("# ").strip() if line.startswith("#") else ""


class TomlSystem:
    """The system under test that a system file describes. With `attached`, its servers are already running."""

    Settings: Any = None
    _create_names: Callable[..., NameIndex] = NameIndex
    _poller_has_clients = False

    def __init__(self, file: SystemFile, ensemble: Ensemble, *, attached: bool = False) -> None:
        self._attached = attached
        self._file = file
        self._ensemble = ensemble
        self._nodes = ensemble.nodes
        self._uses_names = uses_names(file)
        self._assumed = file.assumed or AssumedTable()
        configured = {
            host: [fill(name, self._values(host)) for name in ("{id}", *file.aliases)] for host in self._nodes
        }
        self.names = self._create_names(self._nodes, configured, ensemble.found_names, ensemble.owners)
        for host in self._nodes:
            for name in self._assumed.names.get(self._member(host), ()):
                self.names.learn(host, name)

    def _member(self, host: str) -> str:
        """Returns the name under which the `[assumed]` table lists the server on a host."""
        return host

    def _hosts_of(self, members: Collection[str]) -> tuple[str, ...]:
        """Returns the hosts of the servers that have these names in the `[assumed]` table."""
        return tuple(host for host in self._nodes if self._member(host) in members)

    @cached_property
    def _roles(self) -> MemberRoles:
        """The witnesses, learners and delayed replicas, by host."""
        hosts = {f"n{position}": host for position, host in enumerate(self._nodes, 1)}
        if not hosts.keys().isdisjoint(self._nodes):  # then n3 is the name of a host, and not a position
            hosts = {}
        hosts |= {name: host for host in self._nodes for name in (host, self._member(host))}
        return roles.roles_of(self._file, hosts)

    @cached_property
    def _declared_guarantees(self) -> tuple[GuaranteeSpec, ...]:
        """The guarantees as the file declares them. Planning a run asks for the profile hundreds of times."""
        return guarantees.specs_of(self._file)

    @property
    def polls(self) -> bool:
        """Whether the file has a `[poll]` command that reports each server's state."""
        return bool(self._file.poll.command)

    @property
    def member_system(self) -> str:
        """The name of another system that the members were found to run, or "" if the file describes them itself."""
        return ""

    @property
    def as_store(self) -> AsStoreTable:
        """The file's `[as_store]` table, which says how programs under test use this system as their lock service."""
        return self._file.as_store

    def guarantee_needs(self) -> dict[str, str | None]:
        """Maps each guarantee that a file can opt into to something that this file lacks to check it, or to None."""
        return guarantees.missing_requirements(self._file)

    def unstated(self) -> dict[str, str]:
        """Maps each useful optional key that the file leaves out to what runs cannot test without it."""
        file = self._file
        keys: dict[str, tuple[object, str]] = {
            "step_down": (file.step_down, "graceful step-downs are not tested"),
            "data_dir": (file.data_dir or images.image_of(file.programs), "disk faults are not injected"),
            "[poll]": (self.polls, "no status request cross-checks the log"),
            "[shortest_timeouts]": (file.shortest_timeouts, "campaigns cannot shorten timeouts to get more failovers"),
            "[stored]": (file.stored.command, "a term or vote that was not persisted will rarely be detected"),
            "[lowest_thresholds]": (file.lowest_thresholds, "a run may never fill a batch or take a snapshot"),
            "snapshot_writes": (file.snapshot_writes, "a follower may miss too few writes to need a snapshot"),
            "[events] snapshot": (self._events.get("snapshot"), "snapshots are not counted"),
        }
        if file.clients is None:
            keys["[clients]"] = (None, "lost writes and stale reads are not detected")
        else:
            keys["[clients] command"] = (file.clients.command, "each operation starts a process, which limits the rate")
        for name in ("looking", "vote granted", "elected"):
            keys[f"[events] {name}"] = (self._events.get(name), "this event cannot trigger a fault")
        return {} if file.compose else {key: loss for key, (value, loss) in keys.items() if not value}

    def profile(self) -> Profile:
        """Returns the system's guarantees, timing, ports and clients, as the file declares them."""
        file = self._file
        # Servers that are already running are of whatever release their owner installed.
        settings = {key: value for key, value in file.settings.items() if not (self._attached and key == "version")}
        ports = [ServerPort(port) for port in file.ports]
        if file.clients is not None:
            ports.append(ServerPort(file.clients.port, peers=False))
        recovery_s = guarantees.spec_of(file, "convergence").deadline_s or 0.0
        run_s = max(RUN_S, round(3 * (recovery_s + file.detect_s)))  # for the fault phase and two recovery phases
        return Profile(
            file.name,
            self._declared_guarantees,
            Timing(
                detect_s=file.detect_s,
                detection_s=file.detection_s,
                boot_deadline_s=file.boot_s,
                run_s=run_s,
                lookups=file.lookups,
                snapshot_writes=file.snapshot_writes,
            ),
            words=Vocabulary.of(epoch=file.epoch_word, leader=file.leader_word, follower=file.follower_word),
            roles=self._roles,
            known_limits=file.known_limits,
            replication=self._replication(),
            limits=guarantees.limits_of(file),
            services=() if self._attached else list(self._services()),
            settings=settings,
            ports=tuple(ports),
            client_port=file.as_store.port or next(iter(file.ports), 0),
            url=file.url,
            title=f"{file.title or file.name} {settings.get('version', '')}".strip(),
            clients=self._clients(),
            features=Features(
                strict_epochs=file.guarantees.get("unique-leader") == "strict",
                durable_epochs=file.guarantees.get("unique-leader") == "durable",
                survives_power_cut=file.survives_power_cut,
                automatic_handover=file.automatic_handover,
                step_down_loses_writes=file.step_down_loses_writes,
            ),
            assumptions=self._assumed.notes,
            binding_reports=False,
            reports_from=f"{'the [poll] command and ' if self.polls else ''}the patterns in [patterns]",
            plugins=self._plugins(),
        )

    def _plugins(self) -> list[str]:
        """Returns the plug-ins that check this system. Without one of them, a run is refused."""
        plugins = guarantees.plugins_checking(self._file)
        if (clients := self._clients()) and clients.routed:
            plugins.add("applications")
        return sorted(plugins)

    def _replication(self) -> Replication | None:
        """Returns the `[replication]` table with host names and with what was detected on the servers, or None."""
        own = services.replication_of(self._file, self._ensemble.initial_nodes, attached=self._attached)
        if own is None:
            return None
        detected = self._hosts_of(self._assumed.ineligible)
        ineligible = tuple(dict.fromkeys([*own.ineligible, *detected, *self._roles.witnesses]))
        is_detected = self._file.assumed is not None and self._attached and self._file.in_force.command
        coordinators = self._assumed.coordinators if is_detected else own.coordinators
        return msgspec.structs.replace(
            own,
            ineligible=ineligible,
            coordinators=coordinators,
            ineligible_setting=self._assumed.ineligible_setting or own.ineligible_setting,
            untested_settings=tuple(dict.fromkeys([*own.untested_settings, *self._assumed.untested_settings])),
            uneven_settings=tuple(
                (name, host) for name, members in self._assumed.uneven.items() for host in self._hosts_of(members)
            ),
        )

    def _services(self) -> Iterator[ServerSpec]:
        """Yields a `ServerSpec` for each instance of each entry of `[services]`.

        A placeholder that an instance does not define itself has the value that it has on server 1.
        """
        servers = {host: self._values(host) for host in self._ensemble.initial_nodes}
        for name, table in self._file.services.items():
            shared = next(iter(servers.values()), {}) | {"servers": table.servers.values_on("", servers)["peers"]}
            for own in services.instance_values(name, table).values():
                yield replace(self._service(table.start, shared | own), client_port=table.port or 0)

    def _service(self, start: str, values: Mapping[str, str]) -> ServerSpec:
        """Returns the `ServerSpec` of one service instance, which runs `start` with these placeholder values."""
        file, directory = self._file, next((node.directory for node in self._nodes.values()), "")

        def configuration() -> bytes:
            contents = {name: file_content(name, entry, values) for name, entry in file.files.items()}
            return json.dumps({"user": file.user, "start": fill(start, values), "files": contents}).encode()

        argv = ("python3", "-S", f"{directory}/{PROGRAM}", f"{directory}/{COMMANDS}")
        spec = service(argv, directory, Startup(name=values["host"]))
        return replace(
            spec,
            command=replace(spec.command, takes_wrappers=True),
            files={PROGRAM: Path(commands_on_host.__file__).read_bytes, COMMANDS: configuration, **in_force.HELPER},
            programs=programs.needed(self._programs(), start, file.user),
            user=file.user,
            shell_commands={"start": fill(start, values).strip()},
        )

    def _clients(self) -> ClientSpec | None:
        """Returns the clients that the `[clients]` table describes, or None if the file has no such table."""
        clients = self._file.clients
        if clients is None:
            return None
        sessions = CommandClients(clients.port, clients.not_written, driver=bool(clients.command))
        application = RoutedClient(clients.proxy, CommandClients(clients.port, driver=True, via=True))
        return ClientSpec(
            sessions,
            read_mode=clients.read_mode,
            leader_reads=True,
            committed_reads=clients.committed_reads,
            routed=application if clients.proxy else None,
        )

    def server(self, host: str) -> ServerSpec:
        """Returns how to run and observe the server on a host.

        An attached server gets a poller if the file needs one.
        """
        server = self._server(host)
        is_polled = self._attached and (self.polls or self._file.ready or self._poller_has_clients)
        if not is_polled:
            return server
        from onethrone.plugins.attach.spec_part import with_poller  # only attached servers need that plug-in

        return with_poller(server, self._poller._server(host))

    def _server(self, host: str) -> ServerSpec:
        """Returns the `ServerSpec` that runs the file's commands on a host, without a separate poller."""
        file, values, directory = self._file_on(host), self._values(host), self._nodes[host].directory
        argv = ("python3", "-S", f"{directory}/{PROGRAM}", f"{directory}/{COMMANDS}")
        container, folder = self._container(host), f"{directory}/{commands_on_host.WORKING_DIRECTORY}"
        data_dir = self._data_dir(host)
        if data_dir:
            data_dir = str(PurePosixPath(commands_on_host.WORKING_DIRECTORY, data_dir))
        if container and not data_dir and (file.data_dir or container.working_dir != folder):
            data_dir = DATA_DIR
        version_checks = [release for release in file.oldest_releases if release.command]
        exits = [replace(table.designed_exit(), line=fill(table.line, values)) for table in file.exits]
        return ServerSpec(
            identity=values["id"],
            command=Command(argv, directory, f"{directory}/{LOG}", takes_wrappers=True, exits=exits),
            parser=partial(self._parser, host),
            files={
                PROGRAM: Path(commands_on_host.__file__).read_bytes,
                commands_on_host.CLIENTS_PROGRAM: Path(clients_on_host.__file__).read_bytes,
                commands_on_host.FORKS_PROGRAM: Path(forks_on_host.__file__).read_bytes,
                STEPS_PROGRAM: Path(steps_on_host.__file__).read_bytes,
                **in_force.HELPER,
                COMMANDS: lambda: json.dumps(self._configuration(host)).encode(),
            },
            programs=programs.needed(self._programs(), "" if self._attached else file.start, file.user or "root"),
            logs=(LOG, commands_on_host.CLIENTS_LOG) if file.clients else (LOG,),
            check_log=(*argv, commands_on_host.CHECK_LOG) if file.log_files and not self._attached else (),
            data_dir=data_dir,
            generated_files=[f"{commands_on_host.WORKING_DIRECTORY}/{name}" for name in file.files],
            own_logs=[
                posixpath.relpath(posixpath.join(folder, fill(name, values)), directory) for name in file.log_files
            ],
            hostname=self._nodes[host].name if self._uses_names else "",
            user="" if container else file.user,
            sandbox=images.with_folder(container, directory) if container and self._uses_folder else container,
            unsupported_faults=self._unsupported_faults(container is not None),
            events=filled_events(self._events, values),
            init=partial(self._init_commands, host) if file.init else None,
            step_down=self._step(host, "step_down", STEP_DOWN_S) if file.step_down else (),
            membership=self._membership(),
            before_join=self._step(host, "renew", 0) if file.membership else (),
            unwrap=partial(unwrap, with_output=any(map(file.log_patterns.get, ROLE_KEYS))),
            shell_commands=self._shell_commands(host),
            startup=Startup(depends_on=dict.fromkeys(self._service_names(), "service_started")),
            version_checks=() if container or self._attached else version_checks,
        )

    def _service_names(self) -> list[str]:
        """Returns the service instances that a server depends on: those that `start` or `[files]` refers to."""
        if self._attached:
            return []
        file = self._file
        texts = " ".join([file.start, *(entry for entry in file.files.values() if isinstance(entry, str))])
        used = {name: table for name, table in file.services.items() if f"{{{name}}}" in texts}
        return [copy for name, table in used.items() for copy in services.instance_names(name, table)]

    @cached_property
    def _events(self) -> dict[str, EventLines]:
        """The log events that can trigger faults: those in `[events]`, plus those derived from `[patterns]`."""
        return from_patterns(self._file.log_patterns) | self._file.events

    def _file_on(self, host: str) -> SystemFile:
        """Returns the system file as it applies to one host.

        A server that joins an existing cluster uses the `start` command of `[membership]`, and runs neither `init` nor
        `join`.
        """
        file = self._file
        if file.membership is None or host not in (*self._ensemble.spares, *self._ensemble.joined):
            return file
        return msgspec.structs.replace(file, start=file.membership.start or file.start, init="", join="")

    def _membership(self) -> Reconfiguration | None:
        """Returns how to make membership changes, or None if the file has no `[membership]` or the run is attached."""

        def argv(host: str, command: str, within_s: float) -> list[str]:
            return [*self._step(host, "run", within_s), command]

        if self._attached or self._file.membership is None:
            return None
        return MemberCommands(self._file.membership, self.names, self._values, argv).reconfiguration()

    def _container(self, host: str) -> Container | None:
        """Returns the container for a host's server, or None if the file has no image or the run is attached."""
        file, directory = self._file, self._nodes[host].directory
        container = images.container_of(file.programs, file.user, directory, uses_folder=self._uses_folder)
        return None if self._attached else container

    @property
    def _uses_folder(self) -> bool:
        """Whether the file keeps anything in the working directory: files, logs, the output of `init`, or data."""
        file = self._file
        return bool(file.files or file.log_files or file.init or (file.data_dir and not file.data_dir.startswith("/")))

    def _data_dir(self, host: str) -> str:
        """Returns a host's data directory, relative to the working directory.

        Empty if unset or inside the container.
        """
        return "" if self._file.data_dir.startswith("/") else fill(self._file.data_dir, self._values(host))

    def _programs(self) -> list[Program]:
        """Returns the programs in `[programs]`, without the image if the servers are attached."""
        return [
            program for program in self._file.programs.values() if not (self._attached and program.origin_in("image"))
        ]

    def _parser(self, host: str, create: Callable[..., PatternLogParser] = PatternLogParser) -> PatternLogParser:
        """Returns a new parser for the log of a host's server. A subclass passes its own parser class as `create`."""
        file = self._file
        return create(
            host,
            self.names,
            self._pattern_set("patterns", file.log_patterns, host),
            self._pattern_set("poll" if file.poll.by_key() else "patterns", file.poll_patterns, host),
            self._pattern_set("stored", file.stored.by_key(), host),
            refusals=PatternSet("promotion_refused", {name: [one] for name, one in file.promotion_refused.items()}),
            has_ready=bool(file.ready),
            started=self._attached,
            guarantees=file.guarantees,
        )

    def _pattern_set(self, table: str, sources: Mapping[str, Patterns], host: str) -> PatternSet:
        """Compiles the patterns `sources` with a host's placeholder values. Error messages name them as `table`."""
        values = self._values(host)
        return PatternSet(table, sources, lambda text, quote: fill(text, values, quote))

    @cached_property
    def _poller(self) -> TomlSystem:
        """A copy of this system whose server only sleeps. It polls attached servers, and runs their clients."""
        file = self._file
        clients = file.clients if self._poller_has_clients else None
        commands = [file.poll.command, file.ready]
        if clients:
            commands += [getattr(clients, key) for key in ("command", *clients_on_host.OPERATIONS)]
        only_polls = msgspec.structs.replace(
            file,
            programs=programs.used_by(file.programs, file.start, commands),
            start="exec sleep infinity",
            user="root" if file.in_force.command else file.user,  # only root may read the process of another user
            init="",
            after_start="",
            stored=StoredTable(),
            log_files=(),
            clients=clients,
        )
        return TomlSystem(only_polls, Ensemble(self._nodes), attached=True)

    def _unsupported_faults(self, has_container: bool) -> Mapping[str, str]:
        """Maps each fault type that cannot be used with this system to the reason."""
        file = self._file
        reasons = {} if file.skew_clock else {"clock": NO_CLOCK}
        if self._assumed.no_restart:
            reasons |= {
                name: self._assumed.no_restart
                for name, fault_type in FAULT_TYPES.items()
                if fault_type.effect == "down"
            }
        runs_commands = bool(self.polls or file.ready or file.after_start)
        commands_look_like_clients = runs_commands if has_container else file.user == "root"
        if commands_look_like_clients:
            how = "in the server's container" if has_container else "as root"
            why = (
                f"the system file's commands run {how}, so their connections cannot be told apart from client "
                "connections"
            )
            reasons |= dict.fromkeys(("isolate-clients", *TO_CLIENTS), why)
        return reasons

    def _configuration(self, host: str) -> dict[str, Any]:
        """Returns the content of a host's `commands.json`: its commands and files, with the placeholders filled in."""
        file, values = self._file_on(host), self._values(host)
        address = self._nodes[host].client_address
        return {
            "user": file.user or "nobody",
            "container": self._container(host) is not None,
            "attached": self._attached,
            "env": {"ONETHRONE_PORTS": " ".join(map(str, self._own_ports(host)))} if self._attached else {},
            **{key: fill(getattr(file, key), values) for key in SERVER_COMMANDS},
            "boot_s": max(file.boot_s, self._ensemble.start_timeout_s),
            "data_dir": self._data_dir(host),
            "log_files": [fill(name, values) for name in file.log_files],
            "poll": fill(file.poll.command, values),
            "stored": fill(file.stored.command, values),
            "poll_driver": file.poll.driver,
            "every_s": file.poll.every_s,
            "ticks": bool(file.sources("alias")),
            "files": {name: file_content(name, entry, values) for name, entry in file.files.items()},
            "clients": file.clients
            and {
                "address": address,
                "port": file.clients.port,
                "via": fill(file.clients.proxy, values),
                **{
                    name: fill(getattr(file.clients, name), values) for name in ("command", *clients_on_host.OPERATIONS)
                },
            },
        }

    def _own_ports(self, host: str) -> list[int]:
        """Returns the ports by which `onethrone.on_host` tells an attached server from others on the same host."""
        own = self._assumed.client_ports.get(host)
        others = set(self._assumed.client_ports.values())
        return [port for port in (own, *self._file.ports) if port and (port == own or port not in others)]

    def _shell_commands(self, host: str) -> dict[str, str]:
        """Returns a host's shell commands for display, by their keys in the file.

        An unknown address is shown as `<n1>`.
        """
        nodes = {name: replace(node, address=node.address or f"<{name}>") for name, node in self._nodes.items()}
        file = self._file_on(host)
        values = _placeholders(self._file, nodes, host, self._ensemble.members_for(host), self._client_ports)
        commands = {key: getattr(file, key) for key in SERVER_COMMANDS}
        del commands["join" if host == next(iter(nodes)) else "init"]  # server 1 runs `init`, the others `join`
        commands |= {"[poll] command": file.poll.command, "[stored] command": file.stored.command}
        if file.clients:
            for key in ("command", *clients_on_host.OPERATIONS):
                commands[f"[clients] {key}"] = getattr(file.clients, key)
        if self._membership():
            for key in ("list", *KEYS.values()):
                commands[f"[membership] {key}"] = getattr(file.membership, key)
        return {key: fill(command, values).strip() for key, command in commands.items() if command}

    def _init_commands(self, host: str, within_s: float) -> Sequence[Sequence[str]]:
        """Returns the argv of each of a host's initialization steps: `ready`, `init` or `join`, and `initialized`."""
        steps = ("ready", "init" if host == next(iter(self._nodes)) else "join", "initialized")
        return [self._step(host, step, within_s) for step in steps]

    def command_on(self, host: str, command: str, within_s: float) -> list[str]:
        """Returns the argv that runs a shell command of the file once, next to the running server on a host."""
        return [*self._step(host, "run", within_s), fill(command, self._values(host))]

    def _step(self, host: str, step: str, within_s: float) -> list[str]:
        """Returns the argv that runs one step of `steps_on_host` on a host, with a time limit of `within_s` seconds."""
        directory = self._nodes[host].directory
        return ["python3", "-B", "-S", f"{directory}/{STEPS_PROGRAM}", f"{directory}/{COMMANDS}", step, f"{within_s:g}"]

    @cached_property
    def _client_ports(self) -> dict[str, int]:
        """The value of `{client_port}`, by host."""
        usual = self._file.as_store.port or next(iter(self._file.ports), 0)
        return {host: self._assumed.client_ports.get(self._member(host), usual) for host in self._nodes}

    def _values(self, host: str, members: Collection[str] = ()) -> dict[str, str]:
        """Returns the values of a host's placeholders, by name.

        `members` are the hosts that `{peers}` lists. By default, they are the members that the host's server starts
        with.
        """
        members = members or self._ensemble.members_for(host)
        values = _placeholders(self._file, self._nodes, host, members, self._client_ports)
        values["listen_address"] = "0.0.0.0" if self._ensemble.has_remote_clients else "127.0.0.1"
        if host in self._ensemble.joined:  # server 1 may have left, or be the one that joins
            others = (node for name, node in self._ensemble.members_for(host).items() if name != host)
            values["first"] = next(others, self._nodes[host]).address
        return values


def _placeholders(
    file: SystemFile, nodes: Mapping[str, Node], host: str, members: Collection[str], ports: Mapping[str, int]
) -> dict[str, str]:
    """Returns the values of all placeholders on `host`, which need not be one of the `members` that `{peers}` lists.

    `ports` has the client port of each host.
    """

    def own(name: str) -> dict[str, str]:
        values = _node_values(nodes, name) | {"client_port": str(ports[name])}
        return values | {"id": fill(file.id, values), "count": str(len(members))}

    lists = file.peers.values_on(host, {name: own(name) for name in nodes if name in members})
    return own(host) | lists | services.endpoints(file)


def _node_values(nodes: Mapping[str, Node], host: str) -> dict[str, str]:
    """Returns the values of a host's basic placeholders, such as `{host}` and `{address}`, which `id` may use."""
    node = nodes[host]
    return {
        "host": host,
        "sid": str(node.sid),
        "index": str(node.sid - 1),
        "address": node.address,
        "dns_name": node.name or node.address,
        "first": next(iter(nodes.values())).address,
        "programs": f"{node.directory}/programs",
        "count": str(len(nodes)),
    }


def filled_events(events: Mapping[str, EventLines], values: Mapping[str, str]) -> dict[str, EventLines]:
    """Returns the events with their placeholders replaced by these values."""
    return {name: [[fill(text, values) for text in line] for line in lines] for name, lines in events.items()}


def file_content(name: str, entry: str | Path, values: Mapping[str, str]) -> str:
    """Returns the content of an entry of `[files]`: an inline text with its placeholders filled in, or a file.

    Bytes that are not valid UTF-8 are escaped as surrogates, so that JSON can carry them.
    """
    if isinstance(entry, str):
        return fill(entry, values)
    return sources.content_of(name, entry).decode(errors="surrogateescape")
