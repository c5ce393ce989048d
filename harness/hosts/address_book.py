"""Tracks the current IP address of each host, which faults can change.

A host starts with its *home* address. Faults and server definitions always use the home address, and each host
translates it (`nemesis.injector.network.addresses`). Clients, polls and log parsers look up the current address here.

A fresh address is the spare address that has been free the longest. Each host has `SPARES` spare addresses, so they
never run out. They are derived from the home addresses, so two runs on different hosts of one lab never collide.

>>> book = AddressBook()
>>> homes = {"n1": "10.42.0.1", "n2": "10.42.0.2"}
>>> book.fresh(["n2"], homes), book.rotate(["n1", "n2"], homes)
({'n2': '10.42.0.51'}, {'n1': '10.42.0.51', 'n2': '10.42.0.1'})
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import IPv4Address

from onethrone.harness.hosts.provision.interface import HOSTS_MAX

SPARES = 254 // HOSTS_MAX - 1
"""Number of spare addresses per host that fit into a /24 network."""


class AddressBook:
    """The address changes of a run. Any thread may read it, but only one thread at a time may change it.

    In all methods, `homes` maps every host to its home address.
    """

    def __init__(self) -> None:
        self.moved: dict[str, tuple[str, ...]] = {}
        """The address of each host that has moved, in the form of `ConnectedHosts.addresses`."""
        self.owners: dict[str, str] = {}
        """Maps each address that a fault has assigned to the last host that received it."""
        self._given_up: list[str] = []
        """The addresses that hosts have released, oldest first."""

    def current(self, homes: Mapping[str, str]) -> dict[str, str]:
        """Returns the current address of each host."""
        return {host: self.moved.get(host, (home,))[0] for host, home in homes.items()}

    def fresh(self, hosts: Sequence[str], homes: Mapping[str, str]) -> dict[str, str]:
        """Assigns an unused address to each of `hosts`, and returns the new addresses by host."""
        taken = set(self.current(homes).values())
        spares = [str(IPv4Address(home) + HOSTS_MAX * n) for n in range(1, SPARES + 1) for home in homes.values()]
        unused = [address for address in spares if address not in self.owners]
        free = unused + [address for address in self._given_up if address in spares and address not in taken]
        return self._assign(dict(zip(hosts, free, strict=False)), homes)

    def rotate(self, hosts: Sequence[str], homes: Mapping[str, str]) -> dict[str, str]:
        """Assigns to each of `hosts` the address of the next host in the list, and returns the new addresses by host.

        The last host gets the address of the first, so two hosts swap addresses.
        """
        current = self.current(homes)
        return self._assign({host: current[hosts[(n + 1) % len(hosts)]] for n, host in enumerate(hosts)}, homes)

    def _assign(self, new: dict[str, str], homes: Mapping[str, str]) -> dict[str, str]:
        """Records that the hosts in `new` released their addresses and now have the given ones. Returns `new`."""
        old = [address for host, address in self.current(homes).items() if host in new]
        self._given_up = [address for address in self._given_up if address not in old] + old
        self.moved.update({host: (address,) for host, address in new.items()})
        self.owners.update({address: host for host, address in new.items()})
        return new
