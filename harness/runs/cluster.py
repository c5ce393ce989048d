"""The hosts of a run: provisioned or existing, checked, connected, and with the addresses that their peers use.

    with open_cluster(plan, progress) as hosts:
        hosts.remotes["n1"].run(["hostname"])
        hosts.addresses["n1"]                  # ('10.42.0.1',)

The first address of a host is the one that goes into the servers' configuration; packets between hosts are told apart
by all of them (`harness.hosts.reachability`).
"""

from __future__ import annotations

import contextlib
import shlex
from collections import ChainMap
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from onethrone.checker.plural import plural
from onethrone.harness import Message, Option, UnusableHosts, UsageError, joined
from onethrone.harness.common import signals
from onethrone.harness.common.progress import Progress
from onethrone.harness.hosts import clock_permission, container_sysctls, privileges, reachability, static_addresses
from onethrone.harness.hosts.address_book import AddressBook
from onethrone.harness.hosts.check import HostReport, check_hosts
from onethrone.harness.hosts.power_command import client
from onethrone.harness.hosts.provision import registry
from onethrone.harness.hosts.provision.interface import Hosts, HostSpec, PowerCommand
from onethrone.harness.hosts.reachability import Reachability
from onethrone.harness.hosts.ssh import SshTransport
from onethrone.harness.hosts.ssh.remote import CONNECTING_AT_ONCE, UNREACHABLE, Remote
from onethrone.harness.plan.hosts import HostsPlan, host_spec, spec_with_spares
from onethrone.harness.plan.schema import Plan, all_hosts, service_hosts, system_of
from onethrone.harness.runs import consent
from onethrone.harness.runs.programs import HostPrograms
from onethrone.harness.systems.containers import Container
from onethrone.harness.systems.interface import ServerPort
from onethrone.harness.systems.services import containers_by_host, shared_volumes
from onethrone.nemesis.fault_types.backends import RESOLVER, Backend
from onethrone.nemesis.formatting import join_names


@dataclass(frozen=True)
class Cluster:
    """Hosts that are up and connected.  `capabilities`: by host and capability, "" or the reason why it is not
    there."""

    remotes: dict[str, Remote]
    addresses: Mapping[str, tuple[str, ...]]
    """Those with which the run begins.  Faults name hosts by these, even after a move."""
    capabilities: Mapping[str, Mapping[str, str]]
    privilege: dict[str, str]
    """What a command on the host begins with to run as root: "" or "sudo -n "."""
    power_command: PowerCommand | None = None
    """Who has power over whole hosts."""
    keep: bool = False
    """Whether the run's files stay on the hosts."""
    programs: Mapping[str, HostPrograms] = field(default_factory=dict)
    """The programs of the system under test by host, once they are installed."""
    book: AddressBook = field(default_factory=AddressBook)
    resolves: bool = False
    """Whether every host has a resolver of ours.  `capabilities` may hide that, if no fault of the run needs one."""
    services: tuple[str, ...] = ()
    """The hosts of `Profile.services`, in its order."""

    @property
    def servers(self) -> list[str]:
        """The plan's own hosts, spare ones too."""
        return [host for host in self.remotes if host not in self.services]

    @property
    def current_addresses(self) -> Mapping[str, tuple[str, ...]]:
        """Like `addresses`, as a view that follows every move."""
        return ChainMap(self.book.moved, dict(self.addresses))

    def hosts_with(self, backend: Backend) -> list[str]:
        """The hosts that have this back end."""
        return [host for host, of_host in self.capabilities.items() if of_host.get(backend.name) == ""]

    def on_each_host(self, action: Callable[[str], object], *, raises: bool = True) -> dict[str, str]:
        """Call `action` for all hosts at once.  Raises the first failure, or else returns the failures by host."""
        problems: dict[str, str] = {}

        def attempt(host: str) -> None:
            try:
                action(host)
            except UNREACHABLE as error:
                if raises:
                    raise
                problems[host] = str(error)

        signals.thread_map(attempt, self.remotes, CONNECTING_AT_ONCE)
        return problems


@contextlib.contextmanager
def open_cluster(plan: Plan, progress: Progress, *, keep: bool = False) -> Iterator[Cluster]:
    """The plan's hosts for as long as the block lasts, to run servers and faults on them.

    UsageError with every reason, one a line, when they cannot be used: nobody allowed it, a host is unusable,
    two do not reach each other, a port is taken.
    """
    consent.check(plan.hosts)
    own, spec = host_spec(plan.hosts), spec_with_services(plan)
    services = spec.names[len(spec_with_spares(plan.hosts).names) :]
    with contextlib.ExitStack() as stack:
        if spec.provisioned:
            more = f", and {plural(len(services), 'more host')} for services" if services else ""
            spares = f", and {plural(plan.hosts.spares, 'spare host')}" if plan.hosts.spares else ""
            progress.log(f"creating {own.text}{spares}{more}")
        hosts = stack.enter_context(registry.hosts_for(spec, progress.announce, keep=keep))
        progress.log(f"checking {', '.join(hosts.names)}")
        checked = hosts.names[:1] if hosts.alike else hosts.names  # a check starts dozens of processes
        reports = check_hosts(checked, hosts.ssh_config, plan.hosts.ssh, directory=plan.hosts.directory)
        _refuse_unusable(reports)
        remotes, privilege = stack.enter_context(connected(hosts.names, hosts.ssh_config, plan.hosts.ssh))
        ports = () if plan.attach.enabled else system_of(plan).profile().ports  # of servers that run, they are in use
        reachable = _reach(remotes, hosts, plan.hosts, ports, privilege)
        reachable.refuse()
        containers = {} if plan.attach.enabled else containers_by_host(system_of(plan), hosts.names, services)
        static = {host: container.addresses for host, container in containers.items() if registry.is_lab(spec)}
        static_addresses.assign(remotes, static)
        _set_sysctls(remotes, containers, progress, is_lab=registry.is_lab(spec))
        power_command = (
            PowerCommand(tuple(shlex.split(plan.hosts.power_command)))
            if plan.hosts.power_command
            else hosts.power_command
        )
        capabilities = {
            report.host: {
                **report.capabilities,
                **clock_permission.capabilities(report.facts, plan.hosts.allow_host_clock),
                **client.capabilities(power_command, report.host),
            }
            for report in reports
        }
        capabilities |= dict.fromkeys(hosts.names[len(checked) :], capabilities[checked[0]])
        resolves = all(of_host.get(RESOLVER.name) == "" for of_host in capabilities.values())
        yield Cluster(
            remotes,
            {host: (*static.get(host, ()), *own) for host, own in reachable.addresses.items()},
            capabilities,
            privilege,
            power_command,
            keep,
            resolves=resolves,
            services=services,
        )


def spec_with_services(plan: Plan) -> HostSpec:
    """The plan's hosts, its spares, and then one for each service.  Raises UsageError if that needs a lab."""
    spec = spec_with_spares(plan.hosts)
    if plan.attach.enabled:
        return spec
    system = system_of(plan)
    services = system.profile().services
    if registry.is_lab(spec):
        names = (*all_hosts(plan), *service_hosts(plan, system).values())
        return replace(registry.parse(f"{spec.scheme}:{len(names)}"), names=names)
    needs = [f"a host for the service {service.startup.name}" for service in services]
    needs += [f"the shared volume {one.target}" for host in spec.names for one in shared_volumes(system.server(host))]
    needs += [f"the address {one}" for own in containers_by_host(system, spec.names).values() for one in own.addresses]
    if needs:
        raise UsageError(
            f"only a lab created for this run can provide {join_names(list(dict.fromkeys(needs)))}",
            where=spec.text,
            remedy=Message("Use ", Option("hosts", f"lab:{len(spec.names)}"), "."),
        )
    return spec


def check_together(hosts: Hosts, plan: HostsPlan, ports: Sequence[ServerPort]) -> tuple[list[HostReport], Reachability]:
    """What `open_cluster` finds out about hosts, each for itself and between those that can be used."""
    reports = check_hosts(hosts.names, hosts.ssh_config, plan.ssh, directory=plan.directory)
    usable = [report.host for report in reports if report.usable]
    with connected(usable, hosts.ssh_config, plan.ssh) as (remotes, privilege):
        return reports, _reach(remotes, hosts, plan, ports, privilege)


@contextlib.contextmanager
def connected(
    names: Sequence[str], ssh_config: Path | None, ssh: SshTransport
) -> Iterator[tuple[dict[str, Remote], dict[str, str]]]:
    """A connection to each host, and what makes its user root."""
    with contextlib.ExitStack() as stack:
        remotes = {name: Remote(name, ssh_config, ssh=ssh) for name in names}
        for remote in remotes.values():
            stack.enter_context(remote)
        signals.thread_map(Remote.measure, remotes.values(), CONNECTING_AT_ONCE)
        prefixes = signals.thread_map(privileges.privilege_of, remotes.values(), CONNECTING_AT_ONCE)
        yield remotes, dict(zip(names, prefixes, strict=True))


def _reach(
    remotes: Mapping[str, Remote],
    hosts: Hosts,
    plan: HostsPlan,
    ports: Sequence[ServerPort],
    privilege: Mapping[str, str],
) -> Reachability:
    return reachability.probe(remotes, hosts, ports, privilege, network=plan.network, addresses=plan.addresses)


def _set_sysctls(
    remotes: Mapping[str, Remote], containers: Mapping[str, Container], progress: Progress, *, is_lab: bool
) -> None:
    """Give each host the sysctls that its container would have in Docker.  We change only hosts that we made."""
    sysctls = {host: container.sysctls for host, container in containers.items()}
    if is_lab:
        for warning in container_sysctls.apply(remotes, sysctls):
            progress.announce(warning)
    elif any(sysctls.values()):
        progress.announce("`sysctls` is ignored, because Onethrone changes kernel settings only in a lab")


def _refuse_unusable(reports: Sequence[HostReport]) -> None:
    unusable = [(r.host, f) for r in reports for f in r.findings if f.level == "unusable"]
    if unusable:
        remedies = dict.fromkeys(finding.remedy for _, finding in unusable if finding.remedy)
        raise UnusableHosts(
            [f"{host}: {finding.what}" for host, finding in unusable],
            remedy=joined("\n  ", [*remedies, "Run `onethrone hosts check` for the full results."]),
        )
