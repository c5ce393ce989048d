"""Consent: no fault hits a host whose owner has not agreed.

The rules:

1.  Hosts that Onethrone made are its own: for one run, or with `onethrone hosts up`.
2.  Any other host has to stand in `[hosts] allowed` of the plan.  The option --yes-i-own-these-hosts puts all hosts of
    a command there, so a run that is repeated from its folder has the consent of the first.  A copy of that folder has
    none (`harness.plan.trust`).
3.  Whatever runs servers or faults on hosts gets them from `harness.runs.cluster`, which asks here.  To look at hosts,
    and to heal them, takes no consent.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable

import msgspec

from onethrone.harness import UsageError
from onethrone.harness.hosts.provision import registry
from onethrone.harness.hosts.provision.base import HostSpec
from onethrone.harness.plan.hosts import HostsPlan, host_spec
from onethrone.nemesis.formatting import join_names

OPTION = "--yes-i-own-these-hosts"


def with_consent(hosts: HostsPlan, given: bool) -> HostsPlan:
    """The plan's hosts, all of them allowed if their owner says so with the command.  Raises UsageError without."""
    if given:
        hosts = msgspec.structs.replace(hosts, allowed=() if (spec := host_spec(hosts)).provisioned else spec.names)
    check(hosts)
    return hosts


def check(hosts: HostsPlan) -> None:
    """Raises UsageError, naming each host that nobody allowed."""
    check_all([hosts])


def check_all(ensembles: Iterable[HostsPlan]) -> None:
    """The same for the hosts of many runs, in one error."""
    strangers = list(dict.fromkeys(name for hosts in ensembles for name in _strangers(hosts)))
    if strangers:
        names = ", ".join(f'"{name}"' for name in strangers)
        raise UsageError(
            f"hosts: faults would hit {join_names(strangers)}, which Onethrone did not make",
            remedy=f"If you may break them, add {OPTION}, or write allowed = [{names}] under [hosts] in the plan.",
        )


def _strangers(hosts: HostsPlan) -> list[str]:
    """Those that nobody allowed."""
    spec = host_spec(hosts)
    strangers = [name for name in spec.names if name not in hosts.allowed]
    return [] if spec.provisioned or not strangers or _made_here(spec) else strangers


def _made_here(spec: HostSpec) -> bool:
    """Whether these are hosts that `onethrone hosts up` made, or another process of ours that still runs."""
    if spec.ssh_config is None:
        return False
    config = spec.ssh_config.resolve()
    for scheme in registry.schemes():
        with contextlib.suppress(UsageError):  # a package that cannot be loaded made none of them
            for standing in registry.provisioner(scheme).list():
                made = standing.hosts
                if made.ssh_config is not None and made.ssh_config.resolve() == config:
                    return {*spec.names} <= {*made.names}
    return False
