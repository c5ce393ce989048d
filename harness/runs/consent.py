"""Consent: no fault hits a host whose owner has not agreed.

The rules:

1.  Hosts that Onethrone made are its own: for one run, or with `onethrone hosts up`.
2.  Any other host has to stand in `[hosts] allowed` of the plan.  The option --yes-i-own-these-hosts puts all hosts of
    a command there, so a run that is repeated from its folder has the consent of the first.  A copy of that folder has
    none (`harness.plan.trust`).
3.  Whatever runs servers or faults on hosts gets them from `harness.runs.cluster`, which asks here.  Checking hosts
    and healing them need no consent.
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
    """The plan's hosts, all of them allowed if their owner says so with the command.  Raises UsageError without."""
    if confirmed:
        hosts = msgspec.structs.replace(hosts, allowed=() if (spec := host_spec(hosts)).provisioned else spec.names)
    check(hosts)
    return hosts


def check(hosts: HostsPlan) -> None:
    """Raises UsageError, naming each host that nobody allowed."""
    check_all([hosts])


def check_all(ensembles: Iterable[HostsPlan]) -> None:
    """The same for the hosts of many runs, in one error."""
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
    """The hosts that nobody allowed faults on."""
    spec = host_spec(hosts)
    forbidden = [name for name in spec.names if name not in hosts.allowed]
    return [] if spec.provisioned or not forbidden or _made_here(spec) else forbidden


def _made_here(spec: HostSpec) -> bool:
    """Whether these are hosts that `onethrone hosts up` made, or another process of ours that still runs."""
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
