"""Controls the host's resolver (`nemesis.injector.network.resolver`): it sets records, and begins faults.

Each change is verified by lookups.  The resolver answers in order, so a lookup is known to be unanswered as soon as a
later one, of a name that no fault hits, has its reply.
"""

from __future__ import annotations

import contextlib
import ipaddress
import os
import re
import socket
import time
from collections.abc import Generator, Iterable, Sequence
from typing import Any

from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.network import resolver
from onethrone.nemesis.injector.server.processes import Operation

LOOKUP_S = 5.0
"""Maximum seconds for the resolver to reply."""
NAME = re.compile(r"(?=.{1,253}\Z)[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*")
NO_SUCH_NAME = "invalid"
"""Reserved by RFC 2606."""
SILENCE = "no answer"
_CODES = {resolver.SERVFAIL: "servfail", resolver.NXDOMAIN: "nxdomain"}


class DnsControl:
    """The files that this injector has in the resolver's folder."""

    def __init__(self, folder: str = resolver.FOLDER, port: int = resolver.PORT) -> None:
        self._folder, self._server = folder, (resolver.ADDRESS, port)
        self._records: dict[str, Any] = {"names": {}, "addresses": {}}
        self._hosts_by_fault: dict[str, list[str]] = {}
        """Whose names each fault hits, until lookups have shown that it is over."""
        self.files: list[str] = []
        """What has to be removed when the injector ends."""

    def claim(self) -> None:
        """Take over the folder, before the first change.  Raises Refused."""
        if not os.path.isdir(self._folder):
            raise Refused("this host does not use Onethrone's DNS resolver; only lab hosts do")
        if not self.files:
            _remove(os.path.join(self._folder, name) for name in os.listdir(self._folder))
            self.files = [os.path.join(self._folder, resolver.RECORDS)]

    def end(self) -> None:
        """Leave only the lab's own names."""
        _remove(self.files)

    def files_of(self, fault_id: str) -> list[str]:
        """The file of a fault, and that of its counts."""
        return [os.path.join(self._folder, fault_id + suffix) for suffix in (resolver.FAULT, resolver.AFFECTED)]

    def set_records(self, request: dict[str, Any]) -> Operation:
        """Add the request's `names` and `addresses` to the records, or replace those that are there."""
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
        """Whether a fault makes this host's own name wrong.  Raises Refused."""
        addresses = self._records["addresses"]
        return any(_is_local(addresses[host]) for host in _hosts(request.get("hosts"), addresses))

    def begin(self, fault_id: str, request: dict[str, Any]) -> Operation:
        """Put a fault in force."""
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
        """The names that the fault's hosts do not share, and for a stale answer who has each address now."""
        hosts, shared = fault["hosts"], self._records["names"]
        names = {name: own[0] for name, own in shared.items() if len(own) == 1 and own[0] in hosts}
        names.update({resolver.name_of(host): host for host in hosts if host not in names.values()})
        owner_of = {address: host for host, address in self._records["addresses"].items()}
        owners = {host: owner_of.get(address) for host, address in fault.get("addresses", {}).items()}
        return {"names": names, **({"addresses": fault["addresses"], "owners": owners} if owners else {})}

    def undo(self, fault_id: str) -> Operation:
        """End a fault, and count the lookups that it has met."""
        path, counts = self.files_of(fault_id)
        _remove([path])
        answers = yield from self._verify(self._hosts_by_fault.get(fault_id, ()))
        self._hosts_by_fault.pop(fault_id, None)
        affected = resolver.read(counts)
        _remove([counts])
        return {"answers": answers, "lookups": sum(affected.values()), "looked_up": affected}

    def _verify(self, hosts: Iterable[str]) -> Generator[float, None, dict[str, str]]:
        """Look up the names of these hosts, and return the answers.  Raises Refused unless the files explain them."""
        until, chosen = time.monotonic() + DEADLINES.scaled(LOOKUP_S), set(hosts)
        while True:
            zone = resolver.Zone(self._folder, {})
            names = [name for name, own in zone.names.items() if chosen.intersection(own)]
            answers = yield from self._look_up(names, until)
            expected = {name: _describe(zone.lookup(name)) for name in names}
            # A slow answer may come before the last one does, if this process is held up.
            wrong = [n for n in names if answers[n] not in (expected[n], SILENCE if zone.delay_s(n) else None)]
            if not wrong:
                return answers
            if time.monotonic() > until:  # until then, another fault may have changed the files meanwhile
                name = wrong[0]
                raise Refused("the resolver's answer for %s is %r, not %r" % (name, answers[name], expected[name]))
            yield 0.01

    def _look_up(self, names: Sequence[str], until: float) -> Generator[float, None, dict[str, str]]:
        answers = dict.fromkeys(names, SILENCE)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.bind((resolver.PROBE_ADDRESS, 0))
            sock.setblocking(False)
            for first in range(0, len(names), 50):  # more might overflow a socket's buffer
                for number, name in [*enumerate(names[first : first + 50], first + 1), (0, NO_SUCH_NAME)]:
                    sock.sendto(resolver.pack_query(number, name), self._server)
                while (reply := (yield from _receive(sock, until)))[0]:
                    answers[names[reply[0] - 1]] = _describe(reply[1:])
        return answers


def _receive(sock: socket.socket, until: float) -> Generator[float, None, tuple[int, int, list[str]]]:
    while True:
        try:
            return resolver.parse_reply(sock.recv(resolver.PACKET_MAX_BYTES))
        except BlockingIOError:
            if time.monotonic() > until + DEADLINES.scaled(1.0):
                raise Refused("the host's DNS resolver is not responding") from None
        yield 0.001


def _describe(result: tuple[int, list[str]] | None) -> str:
    """An answer as text.  Even the longest name leaves room for 15 addresses."""
    return SILENCE if result is None else _CODES.get(result[0]) or " ".join(result[1][:15])


def _is_local(address: str) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock, contextlib.suppress(OSError):
        sock.bind((address, 0))
        return True
    return False


def _remove(paths: Iterable[str]) -> None:
    for path in paths:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(path)


def _table(request: dict[str, Any], key: str) -> dict[str, Any]:
    table = request.get(key, {})
    if not isinstance(table, dict):
        raise Refused("%s: %r is not an object" % (key, table))
    return table


def _addresses(request: dict[str, Any]) -> dict[str, str]:
    try:
        return {host: str(ipaddress.IPv4Address(address)) for host, address in _table(request, "addresses").items()}
    except ValueError as error:
        raise Refused("addresses: %s" % error) from None


def _hosts(hosts: Any, addresses: dict[str, str]) -> list[str]:
    if not isinstance(hosts, list) or not hosts or not all(isinstance(h, str) and h in addresses for h in hosts):
        raise Refused("%r is not a list of hosts whose addresses were set" % (hosts,))
    return hosts
