"""Ensures that no fault is injected on a host whose owner has not agreed to it.

1.  Hosts that Onethrone created, for one run or with `onethrone hosts up`, need no consent.
2.  Any other host must be listed in the plan's `[hosts] allowed`. The option --yes-i-own-these-hosts adds all of a
    command's hosts there, so a run that is repeated from its folder inherits the consent. A copy of that folder does
    not (`harness.plan.trust`).
3.  All code that runs servers or faults gets its hosts from `platform.open_cluster`, which checks consent. Checking
    hosts and healing them need no consent.
4.  A platform that provides its own hosts has its own form of consent (`Platform.check_consent`).
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable

import msgspec

from onethrone.harness import Message, Option, UsageError
from onethrone.harness.hosts.provision import registry
from onethrone.harness.hosts.provision.interface import HostSpec
from onethrone.harness.plan.hosts import HostsPlan, host_spec
from onethrone.nemesis.formatting import join_names

OPTION = Option("yes_i_own_these_hosts", True)


def with_consent(hosts: HostsPlan, confirmed: bool) -> HostsPlan:
    """Returns the hosts, all marked as allowed if `confirmed`. Raises UsageError if consent is missing for any."""
    if confirmed:
        hosts = msgspec.structs.replace(hosts, allowed=() if (spec := host_spec(hosts)).provisioned else spec.names)
    check(hosts)
    return hosts


def check(hosts: HostsPlan) -> None:
    """Raises UsageError that names each host for which consent is missing."""
    check_all([hosts])


def check_all(ensembles: Iterable[HostsPlan]) -> None:
    """Like `check`, but reports the hosts of several runs in one error."""
    forbidden = list(dict.fromkeys(name for hosts in ensembles for name in _forbidden(hosts)))
    if forbidden:
        names = ", ".join(f'"{name}"' for name in forbidden)
        raise UsageError(
            f"hosts: refusing to inject faults on {join_names(forbidden)}, which Onethrone did not create",
            remedy=Message(
                "If you are allowed to break these hosts, add ",
                OPTION,
                f", or set allowed = [{names}] under [hosts] in the plan.",
            ),
        )


def _forbidden(hosts: HostsPlan) -> list[str]:
    """Returns the hosts that Onethrone did not create, and on which nobody has allowed faults."""
    spec = host_spec(hosts)
    forbidden = [name for name in spec.names if name not in hosts.allowed]
    return [] if spec.provisioned or not forbidden or _made_here(spec) else forbidden


def _made_here(spec: HostSpec) -> bool:
    """Returns True if `onethrone hosts up`, or another Onethrone process that is still running, created these hosts."""
    if spec.ssh_config is None:
        return False
    config = spec.ssh_config.resolve()
    for scheme in registry.schemes():
        with contextlib.suppress(UsageError):  # a package that cannot be loaded made none of them
            for running in registry.provisioner(scheme).list():
                hosts = running.hosts
                if hosts.ssh_config is not None and hosts.ssh_config.resolve() == config:
                    return {*spec.names} <= {*hosts.names}
    return False
