"""Controls the host's resolver (`nemesis.injector.network.resolver`): sets its records, and starts and ends DNS faults.

Each change is verified by lookups. The resolver answers in order, so we know that a lookup went unanswered as soon as a
later lookup, of a name that no fault affects, has its reply.
"""

from __future__ import annotations

import contextlib
import ipaddress
import os
import socket
import time
from collections.abc import Generator, Iterable, Sequence
from typing import Any

from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.network import resolver
from onethrone.nemesis.injector.network.resolver import NAME
from onethrone.nemesis.injector.server.processes import Operation

LOOKUP_S = 5.0
"""Maximum seconds for the resolver to reply."""
NO_SUCH_NAME = "invalid"
"""Reserved by RFC 2606."""
SILENCE = "no answer"
_CODES = {resolver.SERVFAIL: "servfail", resolver.NXDOMAIN: "nxdomain"}


class DnsControl:
    """Controls the resolver by writing record and fault files into its folder."""

    def __init__(self, folder: str = resolver.FOLDER, port: int = resolver.PORT) -> None:
        self._folder, self._server = folder, (resolver.ADDRESS, port)
        self._records: dict[str, Any] = {"names": {}, "addresses": {}}
        self._hosts_by_fault: dict[str, list[str]] = {}
        """The hosts whose names each fault affects, until lookups show that it is over."""
        self.files: list[str] = []
        """What has to be removed when the injector ends."""

    def take_over_folder(self) -> None:
        """Prepares the resolver's folder for our files. The first call deletes whatever is in it.

        Raises Refused if this host does not use our resolver.
        """
        if not os.path.isdir(self._folder):
            raise Refused("this host does not use Onethrone's DNS resolver; only lab hosts do")
        if not self.files:
            _remove(os.path.join(self._folder, name) for name in os.listdir(self._folder))
            self.files = [os.path.join(self._folder, resolver.RECORDS)]

    def end(self) -> None:
        """Deletes our records, so that the resolver knows only the lab's own names."""
        _remove(self.files)

    def files_of(self, fault_id: str) -> list[str]:
        """Returns the paths of a fault's two files: its definition, and its counts of affected lookups."""
        return [os.path.join(self._folder, fault_id + suffix) for suffix in (resolver.FAULT, resolver.AFFECTED)]

    def set_records(self, request: dict[str, Any]) -> Operation:
        """Merges the request's `names` and `addresses` into the records, and returns the verified answers."""
        addresses = {**self._records["addresses"], **_addresses(request)}
        names = dict(self._records["names"])
        for name, hosts in _table(request, "names").items():
            if not NAME.fullmatch(name.lower()):
                raise Refused("names: %r is not a DNS name" % name)
            names[name.lower()] = _hosts(hosts, addresses)
        self._records = {"names": names, "addresses": addresses}
        resolver.write(self.files[0], self._records)
        return {"answers": (yield from self._verify(addresses))}

    def includes_this_host(self, request: dict[str, Any]) -> bool:
        """Returns True if this host is among the `hosts` of a fault's request. Raises Refused."""
        addresses = self._records["addresses"]
        return any(_is_local(addresses[host]) for host in _hosts(request.get("hosts"), addresses))

    def begin(self, fault_id: str, request: dict[str, Any]) -> Operation:
        """Starts a DNS fault, and returns the verified answers and the affected names. Raises Refused."""
        answer, delay_s = request.get("answer"), request.get("delay_s")
        hosts = _hosts(request.get("hosts"), self._records["addresses"])
        fault: dict[str, Any] = {"hosts": hosts, "answer": answer}
        if answer not in resolver.ANSWERS:
            raise Refused("answer: %r is not one of %s" % (answer, ", ".join(resolver.ANSWERS)))
        if answer == "slow":
            if not isinstance(delay_s, (int, float)) or not delay_s > 0:
                raise Refused("delay_s: %r is not a number above 0" % (delay_s,))
            fault["delay_s"] = delay_s
        if answer == "stale":
            fault["addresses"] = _addresses(request)
            if set(fault["addresses"]) != set(fault["hosts"]):
                raise Refused("addresses: a stale answer needs an address for each host")
        path, counts = self.files_of(fault_id)
        _remove([counts])
        self._hosts_by_fault[fault_id] = hosts
        resolver.write(path, fault)
        return {"answers": (yield from self._verify(fault["hosts"])), **self._explain(fault)}

    def _explain(self, fault: dict[str, Any]) -> dict[str, Any]:
        """Returns evidence for a fault: the `names` that belong to exactly one of its hosts.

        For a stale answer, it adds the stale `addresses`, and the `owners` who have those addresses now.
        """
        hosts, shared = fault["hosts"], self._records["names"]
        names = {name: own[0] for name, own in shared.items() if len(own) == 1 and own[0] in hosts}
        names.update({resolver.name_of(host): host for host in hosts if host not in names.values()})
        owner_of = {address: host for host, address in self._records["addresses"].items()}
        owners = {host: owner_of.get(address) for host, address in fault.get("addresses", {}).items()}
        if not owners:
            return {"names": names}
        return {"names": names, "addresses": fault["addresses"], "owners": owners}

    def undo(self, fault_id: str) -> Operation:
        """Ends a DNS fault. Returns the verified answers, and how many lookups of each name it affected."""
        path, counts = self.files_of(fault_id)
        _remove([path])
        answers = yield from self._verify(self._hosts_by_fault.get(fault_id, ()))
        self._hosts_by_fault.pop(fault_id, None)
        affected = resolver.read(counts)
        _remove([counts])
        return {"answers": answers, "lookups": sum(affected.values()), "looked_up": affected}

    def _verify(self, hosts: Iterable[str]) -> Generator[float, None, dict[str, str]]:
        """Looks up all names of these hosts, and returns the answers by name.

        Raises Refused if the answers do not match the record and fault files within LOOKUP_S.
        """
        until, chosen = time.monotonic() + DEADLINES.scaled(LOOKUP_S), set(hosts)
        while True:
            zone = resolver.Zone(self._folder, {})
            names = [name for name, own in zone.names.items() if chosen.intersection(own)]
            answers = yield from self._look_up(names, until)
            expected = {name: _describe(zone.lookup(name)) for name in names}
            # A slow answer usually looks like silence, but it may arrive in time if this process is delayed.
            wrong = [n for n in names if answers[n] not in (expected[n], SILENCE if zone.delay_s(n) else None)]
            if not wrong:
                return answers
            if time.monotonic() > until:  # until then, another fault may have changed the files meanwhile
                name = wrong[0]
                raise Refused("the resolver's answer for %s is %r, not %r" % (name, answers[name], expected[name]))
            yield 0.01

    def _look_up(self, names: Sequence[str], until: float) -> Generator[float, None, dict[str, str]]:
        """Queries the resolver for each name, and returns its answer as text, or SILENCE if none came.

        Raises Refused if the resolver does not respond at all by about the monotonic time `until`.
        """
        answers = dict.fromkeys(names, SILENCE)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.bind((resolver.PROBE_ADDRESS, 0))
            sock.setblocking(False)
            for first in range(0, len(names), 50):  # more might overflow a socket's buffer
                for number, name in [*enumerate(names[first : first + 50], first + 1), (0, NO_SUCH_NAME)]:
                    sock.sendto(resolver.pack_query(number, name), self._server)
                while True:
                    reply = yield from _receive(sock, until)
                    if reply[0] == 0:  # the reply for NO_SUCH_NAME, which was sent last
                        break
                    answers[names[reply[0] - 1]] = _describe(reply[1:])
        return answers


def _receive(sock: socket.socket, until: float) -> Generator[float, None, tuple[int, int, list[str]]]:
    """Waits for the resolver's next reply, and returns its query id, response code and addresses.

    Raises Refused a second after the monotonic time `until`.
    """
    while True:
        try:
            return resolver.parse_reply(sock.recv(resolver.PACKET_MAX_BYTES))
        except BlockingIOError:
            if time.monotonic() > until + DEADLINES.scaled(1.0):
                raise Refused("the host's DNS resolver is not responding") from None
        yield 0.001


def _describe(result: tuple[int, list[str]] | None) -> str:
    """Formats a response code and its addresses as text, or returns SILENCE for None.

    Only 15 addresses are shown, because that many fit into a reply even for the longest name.
    """
    if result is None:
        return SILENCE
    code, addresses = result
    return _CODES.get(code) or " ".join(addresses[:15])


def _is_local(address: str) -> bool:
    """Returns True if this IPv4 address belongs to this host, which is tested by binding to it."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock, contextlib.suppress(OSError):
        sock.bind((address, 0))
        return True
    return False


def _remove(paths: Iterable[str]) -> None:
    """Deletes those of the files that exist."""
    for path in paths:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(path)


def _table(request: dict[str, Any], key: str) -> dict[str, Any]:
    """Returns the object under `key` in the request, or {} if it is missing. Raises Refused for another type."""
    table = request.get(key, {})
    if not isinstance(table, dict):
        raise Refused("%s: %r is not an object" % (key, table))
    return table


def _addresses(request: dict[str, Any]) -> dict[str, str]:
    """Returns the request's `addresses` by host. Raises Refused unless all are valid IPv4 addresses."""
    try:
        return {host: str(ipaddress.IPv4Address(address)) for host, address in _table(request, "addresses").items()}
    except ValueError as error:
        raise Refused("addresses: %s" % error) from None


def _hosts(hosts: Any, addresses: dict[str, str]) -> list[str]:
    """Returns `hosts` after checking that it is a non-empty list of keys of `addresses`. Raises Refused."""
    if not isinstance(hosts, list) or not hosts or not all(isinstance(h, str) and h in addresses for h in hosts):
        raise Refused("%r is not a list of hosts whose addresses were set" % (hosts,))
    return hosts
