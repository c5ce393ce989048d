"""The plug-in behind a system file with `compose`: `onethrone run --system compose.yaml`.

The model.  It is a TOML system whose servers are the `members` of a Compose file, each in its container on a host of
its own.  The file's other services run beside them.  Three layers describe it, and each overrides the one before:

    the built-in system that `system` names      its words, its formulas for bounds, its clients and its status
    the table [assumed]                          the members' real timeouts and ports, from a first boot
    the file's own keys                          whatever you know better, such as one bound under [guarantees]

The rules:

1.  The members log at their default level, so no promise is judged that needs more.
2.  Without known timeouts, a promise about time is only measured, unless the file claims it with a bound.
    A cluster that ends without a leader is still not valid (`Features.must_recover`).
3.  A system of the catalog brings its poll and its clients.  They run on the host, since an image may lack their tools.
    So their scripts lie outside the working directory, to which a container may write.
    If nothing in the Compose file forms the cluster, it also brings the commands that do.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import cache, cached_property, partial
from pathlib import Path

import msgspec

from onethrone.checker import catalog
from onethrone.checker.interface import Need
from onethrone.checker.plural import plural
from onethrone.checker.replication import Replication
from onethrone.harness import Message, Option, UsageError
from onethrone.harness.common import toml
from onethrone.harness.common.toml import Document, Problem
from onethrone.harness.systems import attached, notation, registry, services, timeouts
from onethrone.harness.systems.catalog import descriptions
from onethrone.harness.systems.compose import file as compose_file
from onethrone.harness.systems.compose import guess, knowledge
from onethrone.harness.systems.compose.file import Project
from onethrone.harness.systems.compose.knowledge import Login
from onethrone.harness.systems.compose.log import MemberLogParser, MemberNames
from onethrone.harness.systems.compose.recognition import decided_by
from onethrone.harness.systems.containers import Container, Service
from onethrone.harness.systems.interface import (
    ClientSpec,
    Ensemble,
    GuaranteeSpec,
    Profile,
    ServerPort,
    ServerSpec,
    System,
    SystemSettings,
    Timing,
    run_length_s,
)
from onethrone.harness.systems.logs.log_formats import LogFormat
from onethrone.harness.systems.reports import StateReport
from onethrone.harness.systems.timeouts import NumericSetting
from onethrone.harness.systems.toml_system import guarantees, in_force, log_format, placeholders, programs, schema
from onethrone.harness.systems.toml_system.log import PatternLogParser
from onethrone.harness.systems.toml_system.system import TomlSystem, first_comment, settings_class, with_settings
from onethrone.harness.systems.toml_system.tables import SERVER_COMMANDS, SystemFile
from onethrone.harness.workloads.interface import Connect
from onethrone.nemesis.formatting import join_names

BOOT_DEADLINE_S = 120.0
"""The default of `boot_s`.  Nobody knows what an entrypoint does before it starts the server."""

_OWN_START = (
    *("start", "ready", "init", "join", "after_start", "stored", "data_dir", "log_files", "user", "peers", "aliases"),
    *("name", "boot_s", "settings", "refusals", "shortest_timeouts", "files", "membership"),
    *("lowest_thresholds", "thresholds_since", "snapshot_writes", "in_force", "services", "oldest_releases"),
)
"""The keys of a system of the catalog that are about servers which it starts itself."""
_FORMING = ("ready", "init", "join", "after_start", "peers")
"""Those of them that make a cluster of servers which wait for that."""
_ON_HOST = "/proc/self/root/bin/sh -c "
"""No image has this path, so the command stays on the host."""


def load_class(path: Path) -> type[System]:
    """Build the plug-in class for a Compose file, or for a file that names one.  Raises UsageError."""
    written = schema.read_document(path)
    own = schema.parse(written, path)
    project = project_of(own, path)
    try:
        return _class_of(written, path, project)
    except UsageError:
        if own.assumed and (described := described_by(own, own.system)):
            settings, where = own.assumed.settings, Path(own.compose).name
            in_force.require_in_range(
                described, settings, lambda values: _class_of(_with_assumed(written, values), path, project), where
            )
        raise


def _with_assumed(written: Document, settings: Mapping[str, object]) -> Document:
    """The document with other settings under `[assumed]`."""
    return written | {"assumed": written["assumed"] | {"settings": dict(settings)}}


def _setting_names(file: SystemFile) -> Mapping[str, str]:
    """By setting under `[assumed]`, its name in the members' own configuration."""
    described = described_by(file, file.system)
    return described.in_force.names if described else knowledge.of(file.system).setting_names


def _class_of(written: Document, path: Path, project: Project) -> type[System]:
    """The plug-in class for the document of the file in `path`.  Raises UsageError."""
    own = schema.parse(written, path)
    is_own = bool(own.in_force.command)
    document = in_force.applied(written, own.assumed) if own.assumed and is_own else _with_catalog(written, own)
    file = schema.parse(document, path)

    class FromFile(ComposeSystem):
        __doc__ = "" if notation.is_compose_file(path) else first_comment(path)
        Settings = settings_class(file.name, file.settings, file.shortest_timeouts, file.thresholds)
        member_hosts = tuple(map(services.host_of, members_of(file, project)))
        _has_own_patterns = bool(own.sources("leads"))
        _deadline_sources = dict.fromkeys(
            file.guarantees.keys() - own.guarantees.keys(), "derived from the servers' timeouts"
        )

        def __init__(self, settings: SystemSettings, ensemble: Ensemble) -> None:
            values = msgspec.structs.asdict(settings)
            configured = with_settings(file, partial(schema.parse, document, path), values)
            super().__init__(configured, ensemble, project, document.keys())

        def other_settings(self) -> Iterator[NumericSetting]:
            """Implements `HasOtherSettings`: those that the first boot has read from the members."""
            in_force_now = self._assumed.settings

            def system_with(key: str, value: float) -> System:
                other = _class_of(_with_assumed(written, in_force_now | {key: value}), path, project)
                return other(other.Settings(), self._ensemble)

            return timeouts.numeric_settings(in_force_now, system_with, _setting_names(own))

    return FromFile


def project_of(file: SystemFile, path: Path) -> Project:
    """The Compose file that the system file in `path` names, if the two fit together.  Raises UsageError."""
    project = compose_file.read(schema.compose_file_of(path, file.settings) or path)
    toml.refuse(path, list(_problems(file, project)))
    return project


def _problems(file: SystemFile, project: Project) -> Iterator[Problem]:
    for name in file.members:
        if name not in project.services:
            yield Problem(
                "", "members", f"the Compose file has no service {name!r} (available: {', '.join(project.services)})"
            )
    if 0 < len(file.members) < _members_min(file):
        yield Problem(
            "",
            "members",
            f"must list at least {_members_min(file)} services; a smaller cluster cannot tolerate any failure",
        )
    described = file.assumed and described_by(file, file.system)
    for key, value in file.assumed.settings.items() if file.assumed else ():
        if described and not in_force.fits(type(described.settings.get(key)), value):
            yield Problem(
                "assumed.settings",
                key,
                "must be a number, a boolean or a single word, matching the type of the setting's default",
            )
        elif not described and type(value) not in (int, float) and key not in ("flags", "config"):
            yield Problem("assumed.settings", key, "must be a number")  # a text may name a program to fetch
    names = dict.fromkeys(each.name for each in formats()) if file.system else ()
    if file.system and file.system not in names:
        yield Problem("", "system", f"must be one of {', '.join(names)}, not {file.system!r}")


def _members_min(file: SystemFile) -> int:
    """Only a first boot shows whether the servers are a primary and its replicas, unless the file says so."""
    is_database = (known := format_of(file.system)) and decided_by(known)
    may_be_one = file.replication or is_database or (needs_first_boot(file) and not file.system)
    return guess.REPLICATED_MIN if may_be_one else guess.MEMBERS_MIN


def members_of(file: SystemFile, project: Project) -> list[str]:
    """The members that the file names, or else the likely ones.  Raises UsageError if there are too few services."""
    every = project.services.values()
    servers = guess.in_order(project.services.keys() - guess.jobs(every))
    members = list(file.members) or _database(file, every) or guess.members(every) or servers
    if len(members) < _members_min(file):
        raise UsageError(
            f"a cluster needs at least {guess.MEMBERS_MIN} members, but only {plural(len(members), 'service')} "
            "in this file could be a member",
            where=file.compose,
            remedy="Use a Compose file that defines the whole cluster.",
        )
    return members


def _database(file: SystemFile, every: Collection[Service]) -> list[str]:
    """A first boot prefers a database to its store.  So does the guess, if a program has the database's name."""
    known = formats() if needs_first_boot(file) and not file.members else []
    names = [each.name for each in known if decided_by(each) and each.name not in decided_by(each)]
    servers = guess.running(every, [name for name in names if file.system in ("", name)])
    return servers if len(servers) >= guess.REPLICATED_MIN else []


def mentioned_systems(path: Path) -> list[str]:
    """The systems of the catalog that the services of this file name in their images, commands or variables."""
    containers = [one.container for one in project_of(schema.read(path), path).services.values()]
    texts = [text for one in containers for text in (one.image, *(one.command or ()), *one.environment)]
    words = set(re.findall("[a-z]+", " ".join(texts).lower()))
    return [name for name in descriptions() if name in words]


def needs_first_boot(file: SystemFile) -> bool:
    """Whether the file leaves something to be found out from running members."""
    return file.assumed is None and bool(file.system or file.in_force.command or not file.sources("leads"))


@cache
def formats() -> list[LogFormat]:
    """The formats that can be recognized: those of `import`, and the logs of the catalog's other systems."""
    return [*registry.log_formats(), *log_format.of_servers().values()]


def format_of(system: str) -> LogFormat | None:
    """The format of the members' log, if they are this system.  That of its deciders may have the same name."""
    return {each.name: each for each in formats()}.get(system) if system else None


def described_by(file: SystemFile, system: str) -> SystemFile | None:
    """The file whose `[in_force]` reads the settings of members that are this system, if there is one."""
    return file if file.in_force.command else knowledge.description(system)


def _catalog_file(file: SystemFile) -> Path | None:
    """Its system's file in the catalog, if the members answer that file's poll."""
    answers = knowledge.description(file.system) and file.assumed is not None and not file.assumed.no_deadlines
    return descriptions()[file.system] if answers and not file.in_force.command else None


def _catalog_scripts(file: SystemFile) -> dict[str, Callable[[], bytes]]:
    """The scripts of its system in the catalog, as further `ServerSpec.files` (rule 3)."""
    if (path := _catalog_file(file)) is None:
        return {}
    entries = schema.read_document(path).get("files", {}).items()
    return {
        name: (path.parent / entry["from"]).read_bytes
        for name, entry in entries
        if isinstance(entry, dict) and "from" in entry
    }


def _with_catalog(document: Document, file: SystemFile) -> Document:
    """Rule 3: the document on top of its system's file in the catalog."""
    if (path := _catalog_file(file)) is None or file.assumed is None:
        return document
    base = placeholders.with_settings(in_force.applied(schema.read_document(path), file.assumed))
    if file.assumed.no_clients and file.clients is None:
        base.pop("clients", None)
        needs = {name: guarantee.needs for name, guarantee in catalog.guarantees().items()}
        base["guarantees"] = {name: spec for name, spec in base["guarantees"].items() if "clients" not in needs[name]}
    if "poll" not in base and "leads" not in base.get("patterns", {}):
        base.pop("log_format", None)  # the reader of `import` understands more layouts of the log
    own_coordinators = base.get("replication", {}).pop(
        "coordinators", ()
    )  # the Compose file has its own, in their place
    ports = file.assumed.client_ports
    endpoints = ",".join(f"{name}:{ports[name]}" if name in ports else name for name in file.assumed.coordinators)
    values = dict.fromkeys(own_coordinators, shlex.quote(endpoints))
    commands = [(base.get(name, {}), "command") for name in ("poll", "clients")]
    for table, key in (*commands, *((base, key) for key in SERVER_COMMANDS if key != "start")):
        if table.get(key):
            table[key] = _ON_HOST + shlex.quote(f"cd .. && {placeholders.fill(table[key], values)}")
    tables = {
        "programs": programs.used_by(base.get("programs", {}), base.get("start", ""), []),
        "guarantees": base["guarantees"],
        "as_store": {key: value for key, value in base.get("as_store", {}).items() if key == "port"},
    }
    forming = _FORMING if file.assumed.unformed else ("ready",) if "replication" in base else ()  # it may be rewound
    kept = {key: value for key, value in base.items() if key not in _OWN_START or key in forming}
    return kept | document | {key: table | document.get(key, {}) for key, table in tables.items()}


class ComposeSystem(TomlSystem):
    """The services of a Compose file.  `given` are the keys that the system file has."""

    names: MemberNames
    _has_own_patterns = False
    """Whether the user's file has [patterns] or [poll].  Otherwise no message may send the user there."""
    _deadline_sources: Mapping[str, str] = {}
    """Where each bound comes from that the user's file does not claim itself."""

    def __init__(self, file: SystemFile, ensemble: Ensemble, project: Project, given: Collection[str]) -> None:
        """Raises UsageError unless there is one host for each member."""
        members = members_of(file, project)
        if ensemble.spares:
            raise UsageError(
                f"spare hosts cannot be used, because {Path(file.compose).name} has no service for a server that "
                "joins later",
                remedy="To test membership changes, write a system file with `start` and [membership] (see "
                "docs/system-files.md).",
            )
        if ensemble.nodes and len(ensemble.nodes) != len(members):
            raise UsageError(
                f"{Path(file.compose).name} has {len(members)} members ({join_names(members)}) and needs one host for "
                f"each, but the run has {plural(len(ensemble.nodes), 'host')}",
                remedy=Message("Leave out ", Option("hosts"), ", or use ", Option("hosts", f"lab:{len(members)}"), "."),
            )
        self._project, self._given, self._member_names = project, given, members
        self._members = {host: project.services[name] for host, name in zip(ensemble.nodes, members, strict=False)}
        self._create_names = partial(MemberNames, self._members)
        super().__init__(file if "boot_s" in given else msgspec.structs.replace(file, boot_s=BOOT_DEADLINE_S), ensemble)
        self._format = format_of(file.system)

    def _member(self, host: str) -> str:
        return self._members[host].name

    def _built_in(self, host: str = "") -> System | None:
        """The system in Python that the members are, with their timeouts, and with the port of one of them."""
        name, assumed = self._file.system, self._assumed
        if self._file.assumed is None or name not in registry.names() or registry.in_catalog(name):
            return None
        port = assumed.client_ports.get(self._members[host].name if host else self._member_names[0])
        problems: list[Problem] = []
        values = assumed.settings | ({"client_port": port} if port else {})
        settings = toml.decode(values, registry.load(name).Settings, problems, "assumed.settings")
        toml.refuse(self._file.name, problems)
        if wrong := {problem.key: values[problem.key] for problem in toml.out_of_range(settings)}:
            raise timeouts.out_of_range_error(wrong, _setting_names(self._file), Path(self._file.compose).name)
        return registry.create(name, settings, Ensemble(self._nodes))

    # ---- the profile -------------------------------------------------------------------------------------------------

    def profile(self) -> Profile:
        file, own, built_in = self._file, super().profile(), self._built_in()
        profile = self._on_top_of(built_in.profile(), own) if built_in else self._with_format(own)
        profile = replace(profile, guarantees=self._guarantees(profile), timing=self._timing(profile.timing))
        if built_in:
            run_s = run_length_s(profile.guarantees, profile.timing.detect_s)
            profile = replace(profile, timing=replace(profile.timing, run_s=run_s))
        directory = next((node.directory for node in self._nodes.values()), "")
        others = guess.in_order(self._project.services.keys() - self._member_names)
        return replace(
            profile,
            features=replace(profile.features, must_recover="convergence" not in file.guarantees),
            name=file.name,
            title=file.title or (self._format.title if self._format else file.name),
            systems={host: one.name for host, one in self._members.items()},
            assumptions=list(self._assumptions(profile)),
            services=[services.from_compose(self._project.services[name], directory) for name in others],
            fixed_hosts=len(self._member_names),
            provisional=needs_first_boot(file),
            replication=own.replication,
            reports_from=own.reports_from if self._has_own_patterns else self._default_reports_from(),
        )

    def _default_reports_from(self) -> str:
        if self.polls:
            return "the members' logs, and whether the members answer status requests"
        return "the members' log level and log format"

    def _replication(self) -> Replication | None:
        """With the deciders that the first boot found, unless the file names them.  A member's host stands for it."""
        if (own := super()._replication()) is None and not self._assumed.coordinators:
            return Replication() if len(self._member_names) < guess.MEMBERS_MIN else None
        own, hosts = own or Replication(), {one.name: host for host, one in self._members.items()}
        names = own.coordinators or self._assumed.coordinators
        return msgspec.structs.replace(own, coordinators=tuple(hosts.get(name, name) for name in names))

    def _on_top_of(self, base: Profile, own: Profile) -> Profile:
        """The built-in system's profile, with what the file says itself."""
        assumed, has_own_clients = self._assumed, self._file.clients is not None
        ports = [ServerPort(port) for port in assumed.ports if "ports" not in self._given]
        ports += [ServerPort(port, peers=False) for port in sorted(set(assumed.client_ports.values()))]
        return replace(
            base,
            features=replace(
                own.features,
                strict_epochs=base.features.strict_epochs,
                survives_power_cut=own.features.survives_power_cut
                if "survives_power_cut" in self._given
                else base.features.survives_power_cut and bool(assumed.settings),
            ),
            known_limits=(*base.known_limits, *own.known_limits),
            settings={key: value for key, value in base.settings.items() if key in assumed.settings} | {**own.settings},
            ports=(*own.ports, *ports),
            clients=own.clients if has_own_clients else None if assumed.no_clients else self._logged_in(base.clients),
            client_port=base.default_port,
        )

    @cached_property
    def _login(self) -> Login:
        """What the built-in clients log in with; empty if they need nothing.  Raises UsageError."""
        if not self._assumed.login:
            return {}
        logins = knowledge.logins(self._file.system, self._project.services.values())
        if self._assumed.login > len(logins):
            remedy = "Set the variables that the Compose file needs, or remove the table [assumed]."
            raise UsageError("the clients' password is no longer in the Compose file", where="[assumed]", remedy=remedy)
        return logins[self._assumed.login - 1]

    def _logged_in(self, clients: ClientSpec | None) -> ClientSpec | None:
        log_in = knowledge.of(self._file.system).log_in
        return (
            replace(clients, sessions=log_in(clients.sessions, self._login))
            if clients and log_in and self._login
            else clients
        )

    def _with_format(self, own: Profile) -> Profile:
        """Of a system that only has a log format, we know the words, and that its epochs have one leader each."""
        ports = (*own.ports, *(ServerPort(port) for port in self._assumed.ports if "ports" not in self._given))
        if self._format is None or self._file.sources("leads"):
            return replace(own, ports=ports)
        return replace(
            own,
            ports=ports,
            guarantees=(*own.guarantees, GuaranteeSpec("unique-leader")),
            words=self._format.words,
        )

    def _guarantees(self, profile: Profile) -> list[GuaranteeSpec]:
        """The claims that the members' logs and their known timeouts let us judge (rules 1 and 2)."""
        result: Iterable[GuaranteeSpec] = profile.guarantees
        if self._format is not None:
            lacking: set[Need] = {"disk", "restarts", "internals", "votes"}
            lacking.update([] if self._format.has_epochs else ["epochs"])
            result = attached.only_reported(
                result, lacking, "the members do not log the necessary data at their default log level"
            )
        if why := self._assumed.no_deadlines:
            result = attached.only_reported(result, {"deadlines"}, f"no deadline is known, because {why}")
        if profile.clients is None:
            result = attached.only_reported(
                result, {"clients"}, self._assumed.no_clients or "the system file has no [clients]"
            )
        if self._file.clients is not None:
            result = attached.only_reported(
                result, {"appends"}, "the system file does not guarantee it for its [clients]"
            )
        by_name = {spec.guarantee: spec for spec in result}
        sources = self._deadline_sources
        by_name |= {name: guarantees.spec_of(self._file, name, sources.get(name, "")) for name in self._file.guarantees}
        return [spec for name, spec in by_name.items() if catalog.declared_as(name) == name]

    def _timing(self, timing: Timing) -> Timing:
        file = self._file
        if "detect_s" in self._given:
            timing = replace(timing, detect_s=file.detect_s, detection_s=file.detection_s)
        if "lookups" in self._given:
            timing = replace(timing, lookups=file.lookups)
        boot_s = file.boot_s if "boot_s" in self._given else max(BOOT_DEADLINE_S, timing.boot_deadline_s)
        return replace(timing, boot_deadline_s=boot_s, snapshot_writes=file.snapshot_writes)

    def _assumptions(self, profile: Profile) -> Iterator[str]:
        file = self._file
        members = join_names(self._member_names)
        if file.members:
            yield f"the cluster members are {members}"
        else:
            yield (
                f"the cluster members are probably {members} "
                "(guessed from images and names; to choose them yourself, set `members` in a system file)"
            )
        if needs_first_boot(file):
            yield "the system, its members, deadlines and guarantees will be detected when the services first boot"
        elif self._format is not None:
            timeouts = [
                f"{key} = {value}"
                for key, value in self._assumed.settings.items()
                if key.endswith(("_ms", "_s", "_limit", "_multiplier"))
            ]
            system = f"they run {self._format.title}" + (f", with {join_names(timeouts)}" if timeouts else "")
            coordinators = [*self._assumed.coordinators]
            yield f"{system}; failover is coordinated by {join_names(coordinators)}" if coordinators else system
            for spec in profile.guarantees:
                if spec.kind == "within" and spec.guarantee == "convergence":
                    yield f"the failover deadline is {spec.deadline_s:g} s ({spec.formula})"
        if profile.clients is None and not needs_first_boot(file):
            yield f"writes are not tested: {self._assumed.no_clients or 'the system file has no [clients]'}"
        if self._assumed.unformed:
            yield (
                "no service in the file initializes the cluster, so Onethrone does it with the system's standard "
                "commands"
            )
        yield from self._assumed.notes
        yield from self._project.notes

    # ---- the servers -------------------------------------------------------------------------------------------------

    def server(self, host: str) -> ServerSpec:
        one, own, file = self._members[host], super().server(host), self._file
        server = replace(own, aliases=(one.name, *one.aliases), startup=services.startup_of(one))
        if (built_in := self._built_in(host)) is None:
            own_port = self._assumed.client_ports.get(one.name, 0)
            return replace(server, files={**server.files, **_catalog_scripts(file)}, client_port=own_port)
        base, assumed, known = built_in.server(host), self._assumed, knowledge.of(file.system)
        if not (assumed.no_clients or file.clients):
            server = _with_commands_of(base, server, steps_down=known.steps_down and not self._login)
        if self._login and known.login_file:
            server = replace(server, files={**server.files, known.login_file: msgspec.json.encode(self._login)})
        port = assumed.status_ports.get(one.name)
        status = port and (partial(known.status, port) if known.status else base.status)
        return replace(
            server,
            command=replace(own.command, clock=base.command.clock),
            client_port=assumed.client_ports.get(one.name, 0),
            status=partial(self._status, host, status) if status else None,
            events={**{name: lines for name, lines in base.events.items() if name in assumed.events}, **own.events},
            unsupported_faults=own.unsupported_faults,
        )

    def _status(
        self, host: str, ask: Callable[[Connect, float], Iterable[StateReport]], connect: Connect, deadline_s: float
    ) -> list[StateReport]:
        group = self._assumed.group or None
        return [self.names.translated(state, host) for state in ask(connect, deadline_s) if state.group == group]

    def _parser(self, host: str, create: Callable[..., PatternLogParser] = PatternLogParser) -> PatternLogParser:
        if self._format is not None and not self._file.sources("leads"):
            new_reader = partial(self._format.reader, self._members[host].name)
            starts_once = not knowledge.of(self._format.name).restarts_itself
            create = partial(MemberLogParser, new_reader, self._assumed.group, starts_once=starts_once)
        return super()._parser(host, create)

    def _unsupported_faults(self, has_container: bool) -> Mapping[str, str]:
        is_static = any(one.container.addresses for one in self._project.services.values())
        static = {"new-address": "the Compose file uses static IP addresses"} if is_static else {}
        return {**super()._unsupported_faults(has_container), **static}

    def _container(self, host: str) -> Container:
        return self._members[host].container


def _with_commands_of(base: ServerSpec, server: ServerSpec, *, steps_down: bool) -> ServerSpec:
    """The server with the built-in system's commands that act as a client.  They run on the host, from its scripts."""
    scripts = {path: content for path, content in base.files.items() if path.endswith(".py")}
    step_down = server.step_down or (base.step_down if steps_down else ())
    return replace(server, files={**server.files, **scripts}, prepare=base.prepare, step_down=step_down)
