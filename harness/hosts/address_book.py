"""Where the hosts of a run are, after faults have given them other addresses.

The model.  A host begins with its *home* address.  Faults and the servers' definitions name it by that one throughout,
and each host translates them (`nemesis.injector.network.addresses`).  Clients, polls and log parsers read this book.

A fresh address is the one that has been free for the longest.  There are `SPARES` for each host, so the supply never
ends.  They follow from the home addresses, so two runs on different hosts of one lab never take the same one.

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


class AddressBook:
    """One thread at a time may change it, and any may read it.  `homes` has the home addresses of all hosts."""

    def __init__(self) -> None:
        self.moved: dict[str, tuple[str, ...]] = {}
        """The address of each host that has moved, in the form of `Cluster.addresses`."""
        self.owners: dict[str, str] = {}
        """For each address that a move has given out, the last host that got it."""
        self._given_up: list[str] = []
        """The addresses that hosts have given up, the latest last."""

    def current(self, homes: Mapping[str, str]) -> dict[str, str]:
        """The address of each host."""
        return {host: self.moved.get(host, (home,))[0] for host, home in homes.items()}

    def fresh(self, hosts: Sequence[str], homes: Mapping[str, str]) -> dict[str, str]:
        """Give each of these hosts an address that nobody has, and return these."""
        taken = set(self.current(homes).values())
        spares = [str(IPv4Address(home) + HOSTS_MAX * n) for n in range(1, SPARES + 1) for home in homes.values()]
        unused = [address for address in spares if address not in self.owners]
        free = unused + [address for address in self._given_up if address in spares and address not in taken]
        return self._assign(dict(zip(hosts, free, strict=False)), homes)

    def rotate(self, hosts: Sequence[str], homes: Mapping[str, str]) -> dict[str, str]:
        """Give each of these hosts the address of the next one, and return these.  Two hosts swap theirs."""
        current = self.current(homes)
        return self._assign({host: current[hosts[(n + 1) % len(hosts)]] for n, host in enumerate(hosts)}, homes)

    def _assign(self, new: dict[str, str], homes: Mapping[str, str]) -> dict[str, str]:
        old = [address for host, address in self.current(homes).items() if host in new]
        self._given_up = [address for address in self._given_up if address not in old] + old
        self.moved.update({host: (address,) for host, address in new.items()})
        self.owners.update({address: host for host, address in new.items()})
        return new
