"""Addresses in logs, after hosts have changed them."""

from __future__ import annotations

from onethrone.harness.hosts.address_book import AddressBook
from onethrone.harness.systems.interface import Node
from onethrone.plugins.system_files.names import NameIndex

HOMES = {host: f"10.42.0.{host[1]}" for host in ("n1", "n2", "n3")}


def test_an_address_in_a_log_means_the_host_that_has_it_now() -> None:
    book, nodes = AddressBook(), {host: Node(host, int(host[1]), home) for host, home in HOMES.items()}
    names = NameIndex(nodes, {host: [f"id{host}"] for host in nodes}, owners=book.owners)
    book.rotate(["n1", "n2"], HOMES)
    book.fresh(["n3"], HOMES)
    resolved = [names.resolve(f"10.42.0.{last}:7000", "n1") for last in (1, 2, 3, 51, 52)]
    assert resolved == ["idn2", "idn1", "idn3", "idn3", None]
