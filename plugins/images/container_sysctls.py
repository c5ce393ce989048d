"""Gives the hosts of a lab the network sysctls that their containers would have in Docker.

A container shares the network namespace of its host, so the settings are made on the host before anything starts.
They are Docker's defaults, and then the `sysctls` of the Compose file.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping

from onethrone.harness.hosts.ssh.remote import CONNECTING_AT_ONCE
from onethrone.harness.systems.sandbox import HostShell
from onethrone.harness.util.process import signals
from onethrone.nemesis.injector.network.addresses import DEVICE

DOCKER_DEFAULTS = {
    "net.ipv4.ip_unprivileged_port_start": "0",
    # Any user may ping. Docker's range is larger, but a lab without root has no more group ids than these.
    "net.ipv4.ping_group_range": "0 65534",
    # This also keeps containers from getting past a partition with their link-local IPv6 addresses.
    f"net.ipv6.conf.{DEVICE}.disable_ipv6": "1",
}


def apply(remotes: Mapping[str, HostShell], sysctls: Mapping[str, Mapping[str, str]]) -> list[str]:
    """Sets Docker's default sysctls, and the given ones, on each host in `sysctls`. Raises HostError.

    Returns a warning for each of the user's sysctls that the kernel refused.
    """

    def configure(host: str) -> list[str]:
        refused = remotes[host].run(script(sysctls[host]), idempotent=True).stdout.decode().split()
        return [
            f"{host}: the sysctl {name}={value} is ignored, because the kernel does not accept it in a lab"
            for name, value in sysctls[host].items()
            if name in refused
        ]

    return [warning for own in signals.thread_map(configure, sysctls, CONNECTING_AT_ONCE) for warning in own]


def script(sysctls: Mapping[str, str]) -> str:
    """Returns a shell script that sets Docker's defaults and `sysctls`, and prints each name that is refused."""
    lines = []
    for name, value in {**DOCKER_DEFAULTS, **sysctls}.items():
        path = "/proc/sys/" + name.replace(".", "/")
        lines.append(f"echo {shlex.quote(value)} 2>/dev/null >{shlex.quote(path)} || echo {shlex.quote(name)}")
    return "\n".join(lines)
