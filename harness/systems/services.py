"""Supporting services, such as a proxy or a setup job, which run alongside the servers but are not in the election.

A system lists its services in `Profile.services`.  The plan's hosts are those of the servers alone, so
three members and two services are `lab:3`.  A run adds a host for each service, named after it (`host_of`).
"""

from __future__ import annotations

import graphlib
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, get_args

from onethrone.harness import UsageError
from onethrone.harness.systems.interface import Command, Condition, Profile, Program, ServerSpec, Startup, System
from onethrone.harness.systems.packages.program_cache import ProgramTree
from onethrone.harness.systems.reports import ServerReport
from onethrone.harness.systems.sandbox import HealthCheck, Sandbox
from onethrone.nemesis.faults import fault_types_of

LOG = "service.log"
ONLY_SERVERS = "this fault type can only target a server, not a supporting service"
_NAME = re.compile(r"\w[\w.-]{0,199}", re.ASCII)
RESTART_POLICY = re.compile(r"no|always|unless-stopped|on-failure(:[0-9]{1,9})?")


class _Unparsed:
    """The `LogParser` for a service. It ignores every line, because a service has no election state."""

    path = LOG

    def parse(self, line: str) -> Iterable[ServerReport]:
        """Ignores the line."""
        return ()


def service(argv: Sequence[str], directory: str, startup: Startup, env: Mapping[str, str] | None = None) -> ServerSpec:
    """Describes a supporting service for `Profile.services`. Use `dataclasses.replace` to add `files` or `programs`.

    Args:
        argv: Its program and arguments. A one-off job exits with 0 when it is done.
        directory: The `Node.directory` of any server. It is the same on all hosts.
        startup: Its name, which all hosts can resolve, and what it waits for before it starts.
        env: Variables to add to the host's environment.

    Returns:
        How to run the service. Its output is saved as `service.log` in the run's folder.
    """
    return ServerSpec(
        identity=startup.name,
        command=Command(tuple(argv), directory, f"{directory}/{LOG}", dict(env or {})),
        parser=_Unparsed,
        logs=(LOG,),
        aliases=(startup.name,),
        startup=startup,
    )


def host_of(name: str) -> str:
    """Returns the host name for a service or a named member, which is its own name unless that is reserved."""
    return f"{name}-1" if name in ("controller", "nemesis") else name  # these two are processes of every history


def describe_service(spec: ServerSpec) -> str:
    """Returns how messages refer to a service, such as "the service proxy"."""
    return f"the {spec.startup.noun} {spec.startup.name}"


def health_check(spec: ServerSpec, trees: Mapping[Program, ProgramTree]) -> HealthCheck | None:
    """Returns the health check of a server or service, with a command that runs on its host, or None if it has none.

    The check comes from `startup`, or else from the sandbox. `trees` are the spec's fetched programs.
    Raises UnavailableProgram.
    """
    if spec.startup.healthcheck or spec.sandbox is None:
        return spec.startup.healthcheck
    return spec.sandbox.health_check(spec.command.cwd, trees)


def sandboxes_by_host(system: System, hosts: Sequence[str], services: Sequence[str] = ()) -> dict[str, Sandbox]:
    """Returns the sandbox of each of the hosts that has one. `services` are the hosts of the system's services."""
    whole = WithServices(system, services)
    return {host: sandbox for host in hosts if (sandbox := whole.server(host).sandbox)}


def why_no_data_faults(spec: ServerSpec) -> str | None:
    """Returns why disk and data faults might miss the server's data, or None if nothing suggests that they would."""
    return spec.sandbox.traits.why_no_data_faults if spec.sandbox else None


def check(servers: Mapping[str, ServerSpec], services: Sequence[ServerSpec]) -> None:
    """Raises UsageError if the servers and services have invalid names, restart policies or `depends_on` entries.

    That includes dependency cycles. `servers` is by host.
    """
    named = [(spec.startup.name or host, spec.startup) for host, spec in servers.items()]
    named += [(spec.startup.name, spec.startup) for spec in services]
    startups = dict(named)
    for name, startup in named:
        if startups[name] is not startup or not (name in servers or _NAME.fullmatch(name)):
            remedy = "Give each server and service a unique name made of letters, digits, '.', '-' and '_'."
            raise UsageError(
                f"{name!r} is already in use, or is not a valid name for a server or service", remedy=remedy
            )
        if not RESTART_POLICY.fullmatch(startup.restart):
            remedy = "Use no, always, unless-stopped, on-failure or on-failure:COUNT."
            raise UsageError(f"{name}: unknown restart policy {startup.restart!r}", remedy=remedy)
        for other, condition in startup.depends_on.items():
            if other not in startups:
                raise UsageError(f"{name} depends on {other!r}, which is not a server or service in this run")
            if condition not in get_args(Condition):
                remedy = f"Use one of {', '.join(get_args(Condition))}."
                raise UsageError(f"{name}: unknown depends_on condition {condition!r}", remedy=remedy)
    try:
        graphlib.TopologicalSorter({name: startup.depends_on for name, startup in named}).prepare()
    except graphlib.CycleError as error:
        cycle = " -> ".join(reversed(error.args[1]))
        raise UsageError(f"depends_on has a cycle, so none of these can start: {cycle}") from None


def service_entries(system: System, sids: Mapping[str, int], hosts: Sequence[str]) -> dict[str, dict[str, Any]]:
    """Returns the entries in the history's `ensemble` for the services on `hosts`. `sids` are the servers' IDs."""
    whole = WithServices(system, hosts)
    specs = {host: whole.server(host) for host in [*sids, *hosts]} if hosts else {}
    return {
        host: {
            "sid": sid,
            "role": "service",
            "name": specs[host].startup.name,
            "used_by": [user for user, spec in specs.items() if user != host and uses(spec, specs[host])],
        }
        for sid, host in enumerate(hosts, max(sids.values()) + 1)
    }


def uses(user: ServerSpec, used: ServerSpec) -> bool:
    """Returns True if `user` depends on `used`, or mentions one of its names in a command or environment variable.

    The configuration is searched because a refused connection or a datagram would leave no trace at run time.
    """
    if used.startup.after_leader:  # its name may well be that of a database or a user, too
        return False
    texts = [*user.command.argv, *user.command.env.values()]
    if user.sandbox:
        texts = list(user.sandbox.traits.configuration)
    words = {part for word in _NAME.findall(" ".join(texts)) for part in (word, word.partition(".")[0])}
    return used.startup.name in user.startup.depends_on or not words.isdisjoint(used.aliases)


class WithServices:
    """Wraps a system so that `server` also describes its services, which run on `hosts` in the order of the profile.

    The services' `unsupported_faults` cover the fault types of the core and of `plugins`.
    """

    Settings: Any = None

    def __init__(self, system: System, hosts: Sequence[str], plugins: Collection[str] = ()) -> None:
        self._system = system
        fault_types = fault_types_of(plugins)
        only_servers = {name: ONLY_SERVERS for name, fault_type in fault_types.items() if not fault_type.hits_services}
        self._services = {
            host: replace(spec, unsupported_faults={**spec.unsupported_faults, **only_servers})
            for host, spec in zip(hosts, system.profile().services, strict=False)
        }

    def profile(self) -> Profile:
        """Returns the wrapped system's profile."""
        return self._system.profile()

    def server(self, host: str) -> ServerSpec:
        """Returns the spec of the service or server on this host."""
        return self._services.get(host) or self._system.server(host)


class WithMoreServices:
    """Wraps a system so that its profile lists more services, after the system's own."""

    Settings: Any = None

    def __init__(self, system: System, services: Sequence[ServerSpec]) -> None:
        self.system = system
        self.added_services = services

    def profile(self) -> Profile:
        """Returns the wrapped system's profile, with all services."""
        profile = self.system.profile()
        return replace(profile, services=(*profile.services, *self.added_services))

    def server(self, host: str) -> ServerSpec:
        """Returns the wrapped system's spec for this host."""
        return self.system.server(host)


def unwrapped(system: System) -> System:
    """Returns the system inside a `WithMoreServices` wrapper, for `isinstance` checks, or else the system itself."""
    return unwrapped(system.system) if isinstance(system, WithMoreServices) else system
