"""Gives each application that has a `command` a host of its own, as one more supporting service of the system.

The service starts after the first leader, and no server depends on it. `plugins.applications.application_on_host` runs
the command there, with variables that say where the cluster is. For Redis with Sentinel, they are:

    ONETHRONE_NAME=app
    ONETHRONE_SERVERS=n1:6379,n2:6379,n3:6379
    ONETHRONE_COORDINATORS=sentinel1:26379,sentinel2:26379,sentinel3:26379
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path

from onethrone.errors import UsageError
from onethrone.harness.plan.platform import platform_traits
from onethrone.harness.plan.schema import Plan, hosts_of_services
from onethrone.harness.systems.services import WithMoreServices, host_of, service
from onethrone.harness.util import masking
from onethrone.plugins.applications import application_on_host
from onethrone.plugins.applications.plan import project
from onethrone.plugins.applications.plan.schema import CLIENT_HOST, VARIABLE, ApplicationPlan, applications_of
from onethrone.plugins.applications.spec_part import as_application
from onethrone.plugins.system_files import commands_on_host
from onethrone.plugins.system_files.urls import connection_string
from onethrone.systems import Ensemble, Profile, Program, ServerSpec, Startup, System

USER = "nobody"
CONFIGURATION = "commands.json"


def hosts_of_applications(plan: Plan) -> dict[str, str]:
    """Maps the name of each application to the host that it runs on."""
    if platform_traits(plan).provides_hosts:
        return {one.title: one.service if one.command else CLIENT_HOST for one in applications_of(plan)}
    hosts = hosts_of_services(plan) if applications_of(plan) else {}
    return {one.title: hosts.get(one.service, one.service) for one in applications_of(plan)}


def with_applications(system: System, plan: Plan, ensemble: Ensemble, pods: Mapping[str, str] | None = None) -> System:
    """Returns the system with a service for each application that has a command, or unchanged if none has one.

    On Kubernetes, `pods` has the DNS name of each host that has one, and the other applications share one service.
    """
    applications = applications_of(plan)
    variables = partial(cluster_variables, system, ensemble, pods)
    services = [_service(plan, application, variables, ensemble) for application in applications if application.command]
    if pods is not None and not all(application.command for application in applications):
        services.append(_client_service(ensemble))
    return WithMoreServices(system, services) if services else system


def _client_service(ensemble: Ensemble) -> ServerSpec:
    """Returns the service for `CLIENT_HOST`, which is idle, because its SSH server forwards the requests."""
    directory = next((node.directory for node in ensemble.nodes.values()), "")
    spec = service(("sleep", "infinity"), directory, Startup(name=CLIENT_HOST))
    return as_application(replace(spec, programs=()))


def _service(
    plan: Plan, application: ApplicationPlan, variables: Callable[[], dict[str, str]], ensemble: Ensemble
) -> ServerSpec:
    """Returns the spec of the service that runs an application's command."""
    directory = next((node.directory for node in ensemble.nodes.values()), "")
    argv = ("python3", "-B", f"{directory}/application_on_host.py", f"{directory}/{CONFIGURATION}")
    spec = service(argv, directory, Startup(name=application.service, restart=application.restart))
    modules = [Path(str(module.__file__)) for module in (application_on_host, commands_on_host)]
    configuration = partial(_configuration, plan, application, variables)
    return as_application(
        replace(
            spec,
            command=replace(spec.command, takes_wrappers=True),
            files={**{path.name: path.read_bytes for path in modules}, CONFIGURATION: configuration},
            programs=[*_uploads(application).values(), *map(_package, application.pypi)],
            user=USER,
            shell_commands={"start": application.command},
        )
    )


def _uploads(application: ApplicationPlan) -> dict[str, Program]:
    """Maps each path in the application's working directory to the upload that provides it."""
    uploads = {}
    for number, (name, source) in enumerate(application.files.items(), 1):
        label = re.sub(r"[^\w.+-]", "_", f"upload{number}-{Path(source).name}", flags=re.ASCII)[:80]
        uploads[name] = Program(label, upload=source, user=USER, is_data=True)
    return uploads


def _package(requirement: str) -> Program:
    """Returns the `Program` that installs a PyPI requirement, such as "psycopg[binary]==3.2.3", on a host."""
    package, _, version = (part.strip() for part in requirement.partition("=="))
    return Program(package.partition("[")[0], pypi=package, version=version, user=USER)


def _configuration(plan: Plan, application: ApplicationPlan, variables: Callable[[], dict[str, str]]) -> bytes:
    """Returns the content of `commands.json` for `application_on_host`. Raises UsageError for an unset variable."""
    ours = variables() | {"ONETHRONE_NAME": application.title}
    theirs = {name: with_variables(plan, value, ours) for name, value in application.env.items()}
    configuration = {
        "start": application.command,
        "user": USER,
        "port": application_on_host.PORT,
        "is_client": application.kind == "program",
        "env": {"PYTHONUNBUFFERED": "1", **ours, **theirs},  # a missing flush is the most common mistake
        "uploads": {name: program.name for name, program in _uploads(application).items()},
        "files": {},
    }
    return json.dumps(configuration).encode()


def cluster_variables(system: System, ensemble: Ensemble, pods: Mapping[str, str] | None = None) -> dict[str, str]:
    """Returns the environment variables that tell an application where the cluster is. Some may be empty."""
    profile = system.profile()
    members = [host for host in ensemble.initial_nodes if host not in profile.host_roles]
    servers = _endpoints({host: system.server(host).client_port or profile.default_port for host in members}, pods)
    coordinators = _endpoints(_coordinator_ports(profile), pods)
    route = profile.clients.routed if profile.clients else None
    proxy, proxy_ports = route.proxy() if route else ("", [])
    return {
        "ONETHRONE_SERVERS": servers,
        "ONETHRONE_COORDINATORS": coordinators,
        "ONETHRONE_PROXY": f"{proxy}:{proxy_ports[0]}" if proxy_ports else "",
        "ONETHRONE_URL": connection_string(profile.url, servers),
    }


def _coordinator_ports(profile: Profile) -> dict[str, int]:
    """Maps the host of each coordinator to its client port, or to 0 if that is unknown."""
    ports = {host_of(spec.startup.name): spec.client_port for spec in profile.services}
    names = profile.replication.coordinators if profile.replication else ()
    return {host: ports.get(host, 0) for host in map(host_of, names)}


def _endpoints(ports: Mapping[str, int], pods: Mapping[str, str] | None) -> str:
    """Returns "HOST:PORT,..." for these hosts. A host whose port is 0 is listed without a port."""
    if pods is not None:  # a pod without a DNS name is left out, because its address changes when it is replaced
        ports = {pods[host]: port for host, port in ports.items() if host in pods}
    return ",".join(f"{host}:{port}" if port else host for host, port in ports.items())


def with_variables(plan: Plan, text: str, ours: Mapping[str, str] | None = None) -> str:
    """Returns the text with each `${NAME}` replaced by its `project.variable`. Raises UsageError if it is unset.

    Each value is registered as a secret, so that it is masked in the run's results. The variables in `ours` take
    precedence, and are not secret.
    """

    def value_of(match: re.Match[str]) -> str:
        if ours and match[1] in ours:
            return ours[match[1]]
        if (value := project.variable(plan, match[1])) is None:
            raise UsageError(
                f"the application uses {match[0]}, which is not set",
                remedy=f"Run `export {match[1]}=...` in the shell that starts Onethrone.",
            )
        masking.hide([value])
        return value

    return VARIABLE.sub(value_of, text)
