"""Gives the hosts of a lab the static addresses and the routes that their containers would have in Docker.

The model.  All hosts of a lab share one link, so any address works on it once every host has a route.  A host keeps its
lab address, and its first static one takes that one's place: its name resolves to it.  Packets leave from the own
address that is nearest to their destination, as they would from a container with several networks.

A container also has a default route, from which servers such as etcd learn their own address.  Ours leads nowhere.

>>> print(commands("db", {"db": ["172.19.0.5"], "store": ["172.18.0.9"]}))
address add 172.19.0.5/32 dev eth0
route add 172.18.0.0/24 dev eth0 src 172.19.0.5
route add 172.19.0.0/24 dev eth0 src 172.19.0.5
route add default dev eth0 src 172.19.0.5
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network

from onethrone.harness import UsageError
from onethrone.harness.common import signals
from onethrone.harness.hosts.provision.lab import NETWORK
from onethrone.harness.hosts.ssh.remote import CONNECTING_AT_ONCE, Remote
from onethrone.nemesis.injector.network.addresses import DEVICE


def assign(remotes: Mapping[str, Remote], static: Mapping[str, Sequence[str]]) -> None:
    """`static` has each host with a container, even one without an address.  Raises UsageError and HostError."""
    every = [address for own in static.values() for address in own]
    for address in every:
        if address.startswith((f"{NETWORK}.", "127.", "0.")) or every.count(address) > 1:
            raise UsageError(
                f"the static address {address} is reserved or used twice",
                remedy=(
                    "Give each container its own address, outside the loopback range and the lab's network "
                    f"{NETWORK}.0/24."
                ),
            )

    def configure(host: str) -> None:
        remotes[host].run(["ip", "-batch", "-"], input=f"{commands(host, static)}\n".encode())

    signals.thread_map(configure, remotes if static else (), CONNECTING_AT_ONCE)


def commands(host: str, static: Mapping[str, Sequence[str]]) -> str:
    """The input of `ip -batch` on one host."""
    own = [IPv4Address(address) for address in static.get(host, ())]
    networks = {IPv4Network(f"{address}/24", strict=False) for each in static.values() for address in each}
    lines = [f"address add {address}/32 dev {DEVICE}" for address in own]
    for network in sorted(networks):
        source = min(own, key=lambda address: int(address) ^ int(network.network_address), default=None)
        lines.append(f"route add {network} dev {DEVICE}" + (f" src {source}" if source else ""))
    return "\n".join([*lines, f"route add default dev {DEVICE}" + (f" src {own[0]}" if own else "")])
