"""Services: what runs beside the servers and takes no part in their election, such as a proxy or a set-up job.

The model.  A system lists its services in `Profile.services`.  The plan's hosts are those of the servers alone, so
three members and two services are `lab:3`.  A run adds a host for each service (`harness.runs.services`).

From a Compose file:

    Profile(..., services=[from_compose(one, directory) for one in others])
    ServerSpec(..., startup=startup_of(member))
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from onethrone.harness.systems.containers import Service
from onethrone.harness.systems.interface import Command, ServerSpec, Startup
from onethrone.harness.systems.reports import ServerReport

LOG = "service.log"


class _Unparsed:
    """A service has no state to report."""

    path = LOG

    def parse(self, line: str) -> Iterable[ServerReport]:
        return ()


def service(argv: Sequence[str], directory: str, startup: Startup, env: Mapping[str, str] | None = None) -> ServerSpec:
    """Describe a service for `Profile.services`.  Add `files` or `programs` with `dataclasses.replace`.

    Args:
        argv: Its program and arguments.  A job exits with 0 when it is done.
        directory: The `Node.directory` of any server.  It is the same on all hosts.
        startup: Its name, which all hosts can look up, and what it waits for.
        env: Variables to add to the host's environment.

    Returns:
        How it runs.  The run's folder gets its output as `service.log`.
    """
    return ServerSpec(
        identity=startup.name,
        command=Command(tuple(argv), directory, f"{directory}/{LOG}", dict(env or {})),
        parser=_Unparsed,
        logs=(LOG,),
        aliases=(startup.name,),
        startup=startup,
    )


def startup_of(one: Service) -> Startup:
    """The `ServerSpec.startup` of a Compose service, whether it is a member or not."""
    return Startup(name=one.name, depends_on=one.depends_on, restart=one.restart)


def from_compose(one: Service, directory: str) -> ServerSpec:
    """The entry of `Profile.services` for a Compose service that is no member."""
    return replace(service((), directory, startup_of(one)), container=one.container, aliases=(one.name, *one.aliases))
