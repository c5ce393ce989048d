"""Services: what runs beside the servers and takes no part in their election, such as a proxy or a set-up job.

The model.  A system lists its services in `Profile.services`.  The plan's hosts are those of the servers alone, so
three members and two services are `lab:3`.  A run adds a host for each service, named after it (`host_of`).

From a Compose file:

    Profile(..., services=[from_compose(one, directory) for one in others])
    ServerSpec(..., startup=startup_of(member))
"""

from __future__ import annotations

import graphlib
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, get_args

from onethrone.harness import UsageError
from onethrone.harness.systems.containers import Condition, Container, HealthCheck, Service, Volume, exec_command
from onethrone.harness.systems.images import config
from onethrone.harness.systems.interface import Command, Profile, Program, ServerSpec, Startup, System
from onethrone.harness.systems.packages.program_cache import Tree
from onethrone.harness.systems.reports import ServerReport
from onethrone.nemesis.faults import FAULT_TYPES

LOG = "service.log"
ONLY_SERVERS = "this fault type can only target a server, not a supporting service"
_NAME = re.compile(r"\w[\w.-]{0,199}", re.ASCII)
_RESTART = re.compile(r"no|always|unless-stopped|on-failure(:[0-9]{1,9})?")


class _Unparsed:
    """A service has no state to report."""

    path = LOG

    def parse(self, line: str) -> Iterable[ServerReport]:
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
    """The host of a service or of a Compose file's member.  It has the same name, so every output shows that name."""
    return f"{name}-1" if name in ("controller", "nemesis") else name  # these two are processes of every history


def startup_of(one: Service) -> Startup:
    """The `ServerSpec.startup` of a Compose service, whether it is a member or not."""
    return Startup(name=one.name, depends_on=one.depends_on, restart=one.restart)


def from_compose(one: Service, directory: str) -> ServerSpec:
    """The entry of `Profile.services` for a Compose service that is no member."""
    return replace(service((), directory, startup_of(one)), container=one.container, aliases=(one.name, *one.aliases))


def health_check(spec: ServerSpec, trees: Mapping[Program, Tree]) -> HealthCheck | None:
    """A host's health check, with a command for the host.  `trees` are its programs.  Raises UnavailableProgram."""
    container = spec.container
    if spec.startup.healthcheck or container is None:
        return spec.startup.healthcheck
    images = (config.read(tree).config for program, tree in trees.items() if program.name == container.name)
    check = container.healthcheck or next(map(_check_of, images), None)
    return replace(check, test=exec_command(spec.command.cwd, check.test)) if check and check.test else None


def _check_of(image: config.Config) -> HealthCheck:
    own, usual = image.healthcheck or config.Healthcheck(), HealthCheck(test=())
    kind, *words = own.test or ["NONE"]
    return HealthCheck(
        test={"CMD": words, "CMD-SHELL": [*(image.shell or ("/bin/sh", "-c")), *words]}.get(kind, ()),
        interval_s=own.interval / 1e9 or usual.interval_s,
        timeout_s=own.timeout / 1e9 or usual.timeout_s,
        retries=own.retries or usual.retries,
        start_period_s=own.start_period / 1e9,
    )


def shared_volumes(spec: ServerSpec) -> list[Volume]:
    """The volumes that it has in common with other hosts.  No fault changes what is in them."""
    return [volume for volume in (spec.container.volumes if spec.container else ()) if volume.name]


def containers_by_host(system: System, hosts: Sequence[str], services: Sequence[str] = ()) -> dict[str, Container]:
    """The containers on those of these hosts that have one.  `services` are the hosts of the system's services."""
    whole = WithServices(system, services)
    return {host: container for host in hosts if (container := whole.server(host).container)}


def why_no_data_faults(spec: ServerSpec) -> str:
    """Why faults of the disk and of data might miss a server's data; empty if there is no sign of that."""
    written = [one for one in (spec.container.volumes if spec.container else ()) if not (one.read_only or one.tmpfs)]
    if written and all(volume.name for volume in written):
        return (
            f"the server's data may be in {written[0].target}, which it shares with other services; give the server "
            "its own volume"
        )
    return ""


def check(servers: Mapping[str, ServerSpec], services: Sequence[ServerSpec]) -> None:
    """Raise UsageError if these servers, by host, and these services cannot be started in any order."""
    named = [(spec.startup.name or host, spec.startup) for host, spec in servers.items()]
    named += [(spec.startup.name, spec.startup) for spec in services]
    startups = dict(named)
    for name, startup in named:
        if startups[name] is not startup or not (name in servers or _NAME.fullmatch(name)):
            remedy = "Give each server and service a unique name made of letters, digits, '.', '-' and '_'."
            raise UsageError(
                f"{name!r} is already in use, or is not a valid name for a server or service", remedy=remedy
            )
        if not _RESTART.fullmatch(startup.restart):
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
    """The entries in a history's `ensemble` for the services on these hosts.  `sids` are those of the servers."""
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
    """Whether one depends on the other, or names it: a refused connection or a datagram leaves no trace."""
    texts = [*user.command.argv, *user.command.env.values()]
    if container := user.container:
        texts = [*(container.entrypoint or ()), *(container.command or ()), *container.environment.values()]
    words = {part for word in _NAME.findall(" ".join(texts)) for part in (word, word.partition(".")[0])}
    return used.startup.name in user.startup.depends_on or not words.isdisjoint(used.aliases)


class WithServices:
    """A system whose `server` also describes what runs on the hosts of its services."""

    Settings: Any = None

    def __init__(self, system: System, hosts: Sequence[str]) -> None:
        self._system = system
        only_servers = {name: ONLY_SERVERS for name, fault_type in FAULT_TYPES.items() if not fault_type.hits_services}
        self._services = {
            host: replace(spec, unsupported_faults={**spec.unsupported_faults, **only_servers})
            for host, spec in zip(hosts, system.profile().services, strict=False)
        }

    def profile(self) -> Profile:
        return self._system.profile()

    def server(self, host: str) -> ServerSpec:
        return self._services.get(host) or self._system.server(host)
