"""Gives the hosts of a lab the static addresses and the routes that their containers would have in Docker.

All hosts of a lab share one link, so any address works once every host has a route to it. A host keeps its lab address,
but its name resolves to its first static address. A packet's source is the host's address that is closest to the
destination, as it would be in a container with several networks.

A container also has a default route, from which servers such as etcd learn their own address. Ours leads nowhere.

>>> print(commands("db", {"db": ["172.19.0.5"], "store": ["172.18.0.9"]}))
address add 172.19.0.5/32 dev eth0
route add 172.18.0.0/24 dev eth0 src 172.19.0.5
route add 172.19.0.0/24 dev eth0 src 172.19.0.5
route add default dev eth0 src 172.19.0.5
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network

from onethrone.errors import UsageError
from onethrone.harness.hosts.provision.lab import NETWORK
from onethrone.harness.hosts.ssh.remote import CONNECTING_AT_ONCE
from onethrone.harness.systems.sandbox import HostShell
from onethrone.harness.util.process import signals
from onethrone.nemesis.injector.network.addresses import DEVICE


def assign(remotes: Mapping[str, HostShell], static: Mapping[str, Sequence[str]]) -> None:
    """Adds the static addresses, and routes to them, on all hosts. Does nothing if `static` is empty.

    `static` must list every host that has a container, even without an address. Raises UsageError for a reserved or
    duplicate address, and HostError.
    """
    addresses = [address for own in static.values() for address in own]
    for address in addresses:
        if address.startswith((f"{NETWORK}.", "127.", "0.")) or addresses.count(address) > 1:
            raise UsageError(
                f"the static address {address} is reserved or used twice",
                remedy=(
                    "Give each container its own address, outside the loopback range and the lab's network "
                    f"{NETWORK}.0/24."
                ),
            )

    def configure(host: str) -> None:
        remotes[host].run(["ip", "-batch", "-"], input=f"{commands(host, static)}\n".encode())

    hosts = list(remotes) if static else []
    signals.thread_map(configure, hosts, CONNECTING_AT_ONCE)


def commands(host: str, static: Mapping[str, Sequence[str]]) -> str:
    """Returns the `ip -batch` commands that give one host its static addresses and its routes."""
    own = [IPv4Address(address) for address in static.get(host, ())]
    networks = {IPv4Network(f"{address}/24", strict=False) for addresses in static.values() for address in addresses}
    lines = [f"address add {address}/32 dev {DEVICE}" for address in own]
    for network in sorted(networks):
        # The smallest XOR means the longest common prefix.
        source = min(own, key=lambda address: int(address) ^ int(network.network_address), default=None)
        lines.append(f"route add {network} dev {DEVICE}" + (f" src {source}" if source else ""))
    return "\n".join([*lines, f"route add default dev {DEVICE}" + (f" src {own[0]}" if own else "")])
