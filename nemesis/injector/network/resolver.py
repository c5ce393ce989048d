"""The DNS resolver of a lab host. It runs in the host's process 1, listens on loopback, and never forwards a query.

A name maps to hosts, and each host has one address. The lab gives each host two names, `n1` and `n1.lab.internal`. A
run adds names and faults as JSON files in `FOLDER`, which the resolver reads again after each change:

    records     {"names": {"etcd1": ["n1"], "etcd": ["n1", "n2"]}, "addresses": {"n2": "10.42.0.102"}}
    f3.fault    {"hosts": ["n2"], "answer": "stale", "addresses": {"n2": "10.42.0.2"}}
    f3.met      {"n2.lab.internal": 4}      how many lookups of each name the fault affected; written by the resolver

The rules:

1.  A fault affects every name of its hosts, except for a bare host name such as `n1` that the run has not added to the
    records. Programs look up their own host name, which real machines have in /etc/hosts. No fault affects a reverse
    lookup.
2.  A name with several hosts is affected only if all of them are. A stale answer is the exception: it replaces one
    address.
3.  When faults overlap, their delays add up, and the answer is the first of `ANSWERS` that any of them gives.
4.  A slow answer that is still waiting when its fault ends is sent at once.
5.  Only lookups of IPv4 addresses are counted, and not those from `PROBE_ADDRESS`.
6.  A query to one of `DOCKER_ADDRESSES` leaves out the hosts whose containers have stopped, as in Docker. A stale
    answer still includes them. Our own clients ask `ADDRESS`, which forgets no name.

The wire format is that of RFC 1035, over UDP only. An answer has as many records as fit in 512 bytes.

A host runs a copy of this one file as a program, so it must import nothing else from Onethrone.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import re
import select
import socket
import struct
import sys
import time
from collections.abc import Collection, Mapping, Sequence
from typing import Any, NamedTuple, NoReturn

ADDRESS, PORT = "127.0.0.10", 53
DOCKER_ADDRESS = "127.0.0.11"
"""The address of Docker's resolver, which some images have in their configuration."""
SLOW_DOCKER_ADDRESS = "127.0.0.13"
FORWARD_TIMEOUT_S = 4.0
"""How long Docker waits for the machine's DNS server (`extIOTimeout` in resolver.go of moby's libnetwork)."""
CONTAINERS = "/run/onethrone-shared/containers"
"""The folder with a file for each host whose container has started. The file is locked while the container runs."""
NAME = re.compile(r"(?=.{1,253}\Z)[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*")
"""Matches a valid host name."""
PROBE_ADDRESS = "127.0.0.12"
"""The source address of the injector's own test lookups, which are not counted."""
FOLDER = "/run/onethrone-dns"
DOMAIN = "lab.internal"
RECORDS, FAULT, AFFECTED = "records", ".fault", ".met"
ERROR = "error"
"""The file in `FOLDER` that holds the traceback of the resolver's latest failure."""

ANSWERS = ("timeout", "servfail", "nxdomain", "stale", "slow")
A, PTR = 1, 12
NOERROR, SERVFAIL, NXDOMAIN = 0, 2, 3
DOCKER_ADDRESSES = {DOCKER_ADDRESS: (NXDOMAIN, 0.0), SLOW_DOCKER_ADDRESS: (SERVFAIL, FORWARD_TIMEOUT_S)}
"""By the address that was asked, the response code for a stopped container's name, and its delay in seconds.

Docker forwards such a query to the machine's DNS server. That server either denies the name at once, or stays silent.
"""
PACKET_MAX_BYTES = 512
WAITING_MAX = 1000
"""Maximum number of slow answers that wait. Further queries get none."""
RECHECK_S = 0.02
"""Seconds between two checks of whether a slow answer is due."""
SETTLED_NS = 100_000_000
"""File timestamps are coarse, so a folder that changed more recently than this may change again unnoticed."""

_HEADER = struct.Struct("!6H")
_RECORD = struct.Struct("!HHHIH")
_RESPONSE, _OPCODE, _AUTHORITATIVE, _RECURSION_DESIRED, _RECURSION_AVAILABLE = 0x8000, 0x7800, 0x400, 0x100, 0x80
_QUESTION_NAME = 0xC000 | _HEADER.size
"""A pointer to the name in the question (RFC 1035, 4.1.4)."""
_REVERSE = ".in-addr.arpa"


def name_of(host: str) -> str:
    """Returns a host's fully qualified name, such as "n1.lab.internal"."""
    return "%s.%s" % (host.lower(), DOMAIN)


# ---- packets ---------------------------------------------------------------------------------------------------------


class DnsQuery(NamedTuple):
    """A parsed DNS query. `name` is in lower case, and `question` is the raw question section."""

    id: int
    flags: int
    name: str
    type: int
    question: bytes


def parse_query(packet: bytes) -> DnsQuery | None:
    """Parses a DNS packet. Returns None unless it is a well-formed standard query with one question."""
    try:
        number, flags, questions = _HEADER.unpack_from(packet)[:3]
        labels, at = [], _HEADER.size
        while 0 < packet[at] < 64:
            labels.append(packet[at + 1 : at + 1 + packet[at]].lower().decode("latin-1"))
            at += 1 + packet[at]
        end, record_type, _ = struct.unpack_from("!BHH", packet, at)
    except (IndexError, struct.error):
        return None
    if flags & (_RESPONSE | _OPCODE) or questions != 1 or end != 0 or at > _HEADER.size + 255:
        return None
    return DnsQuery(number, flags, ".".join(labels), record_type, packet[_HEADER.size : at + 5])


def pack_query(number: int, name: str) -> bytes:
    """Returns a DNS packet with the id `number` that asks for the IPv4 addresses of a name."""
    return _HEADER.pack(number, _RECURSION_DESIRED, 1, 0, 0, 0) + _pack_name(name) + struct.pack("!HH", A, 1)


def pack_reply(query: DnsQuery, code: int, values: list[bytes]) -> bytes:
    """Returns the reply packet with this response code, and a record for as many `values` as fit.

    The TTL is 0, because a run does not test DNS caches.
    """
    records = [_RECORD.pack(_QUESTION_NAME, query.type, 1, 0, len(value)) + value for value in values]
    while _HEADER.size + len(query.question) + sum(map(len, records)) > PACKET_MAX_BYTES:
        records.pop()
    flags = _RESPONSE | _AUTHORITATIVE | _RECURSION_AVAILABLE | query.flags & _RECURSION_DESIRED | code
    return _HEADER.pack(query.id, flags, 1, len(records), 0, 0) + query.question + b"".join(records)


def parse_reply(packet: bytes) -> tuple[int, int, list[str]]:
    """Returns the id, the response code and the addresses in this resolver's reply to `pack_query`."""
    number, flags, _, count = _HEADER.unpack_from(packet)[:4]
    ends = [len(packet) - index * (_RECORD.size + 4) for index in reversed(range(count))]
    return number, flags & 0xF, [socket.inet_ntoa(packet[end - 4 : end]) for end in ends]


def _pack_name(name: str) -> bytes:
    """Encodes a domain name in the DNS wire format, as length-prefixed labels."""
    return b"".join(bytes([len(label)]) + label for label in name.encode("ascii").split(b".")) + b"\0"


# ---- files -----------------------------------------------------------------------------------------------------------


def read(path: str) -> dict[str, Any]:
    """Returns the JSON object in one of the resolver's files, or {} if the file is missing or invalid."""
    try:
        with open(path, encoding="ascii") as file:
            return dict(json.load(file))
    except (OSError, ValueError, TypeError):
        return {}


def write(path: str, content: Mapping[str, Any]) -> None:
    """Atomically replaces one of the resolver's files with `content` as JSON. Raises OSError."""
    with open(path + ".new", "w", encoding="ascii") as file:
        file.write(json.dumps(content))
    os.replace(path + ".new", path)


def has_stopped(path: str) -> bool:
    """Returns True if this file in `CONTAINERS` exists and is not locked. A paused container keeps its lock."""
    try:
        with open(path, "rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError:
        return False
    return True


# ---- answers ---------------------------------------------------------------------------------------------------------


class Zone:
    """A snapshot of the names, addresses and faults in `folder`. `addresses` has the lab's own addresses by host."""

    def __init__(self, folder: str, addresses: Mapping[str, str]) -> None:
        records = read(os.path.join(folder, RECORDS))
        self.addresses: dict[str, str] = {**addresses, **records.get("addresses", {})}
        self.names: dict[str, list[str]] = {name_of(host): [host] for host in self.addresses}
        self.names.update(records.get("names", {}))
        paths = [os.path.join(folder, name) for name in sorted(os.listdir(folder)) if name.endswith(FAULT)]
        self.faults = {path[: -len(FAULT)]: fault for path, fault in zip(paths, map(read, paths)) if fault}
        """By the path of their files, without the suffix."""

    def faults_of(self, name: str) -> dict[str, dict[str, Any]]:
        """Returns the faults that affect lookups of a name, by the path of their files without the suffix."""
        hosts = self.names.get(name)
        if not hosts:
            return {}
        faults = {}
        for path, fault in self.faults.items():
            if fault["answer"] == "stale":
                is_affected = any(host in fault["hosts"] for host in hosts)
            else:
                is_affected = all(host in fault["hosts"] for host in hosts)
            if is_affected:
                faults[path] = fault
        return faults

    def delay_s(self, name: str) -> float:
        """Returns the seconds by which faults delay the answer for this name."""
        return float(sum(fault.get("delay_s", 0) for fault in self.faults_of(name).values()))

    def hosts_of(self, name: str) -> list[str]:
        """Returns the hosts that have this name."""
        return self.names.get(name, [name] if name in self.addresses else [])

    def lookup(
        self, name: str, stopped: Collection[str] = (), stopped_code: int = NXDOMAIN
    ) -> tuple[int, list[str]] | None:
        """Returns the response code and the addresses for a name under the active faults, or None for no reply.

        The `stopped` hosts are left out. If no host remains, the response code is `stopped_code`.
        """
        faults = self.faults_of(name).values()
        answers = {fault["answer"] for fault in faults}
        hosts = self.hosts_of(name)
        if "timeout" in answers:
            return None
        if "servfail" in answers:
            return SERVFAIL, []
        if "nxdomain" in answers or not hosts:
            return NXDOMAIN, []
        stale = {host: address for fault in faults for host, address in fault.get("addresses", {}).items()}
        hosts = [host for host in hosts if host in stale or host not in stopped]
        if not hosts:
            return stopped_code, []
        return NOERROR, list(dict.fromkeys(stale.get(host, self.addresses[host]) for host in hosts))

    def reply(self, query: DnsQuery, stopped: Collection[str] = (), stopped_code: int = NXDOMAIN) -> bytes | None:
        """Returns the packet that answers a forward or reverse query, or None if a fault suppresses the reply."""
        if query.name.endswith(_REVERSE):
            address = ".".join(reversed(query.name[: -len(_REVERSE)].split(".")))
            names = [_pack_name(name_of(host)) for host, own in self.addresses.items() if own == address]
            names.reverse()  # a run may have its own name for the host
            return pack_reply(query, NOERROR if names else NXDOMAIN, names[:1] if query.type == PTR else [])
        result = self.lookup(query.name, stopped, stopped_code)
        if result is None:
            return None
        return pack_reply(query, result[0], list(map(socket.inet_aton, result[1])) if query.type == A else [])


def listen(port: int = PORT, address: str = ADDRESS) -> socket.socket:
    """Returns a bound UDP socket.

    A DNS server under test can still bind the same port on all addresses, if it sets SO_REUSEADDR or SO_REUSEPORT.
    """
    sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    for option in (socket.SO_REUSEADDR, socket.SO_REUSEPORT):
        sock.setsockopt(socket.SOL_SOCKET, option, 1)
    sock.bind((address, port))
    return sock


class PendingQuery(NamedTuple):
    """A query that has no answer yet. `stopped` and `stopped_code` are as for `Zone.lookup`, at its arrival."""

    query: DnsQuery
    sock: socket.socket
    sender: Any
    due: float
    """The monotonic time of its answer, unless a fault delays that."""
    stopped: Collection[str] = ()
    stopped_code: int = NXDOMAIN


class LabResolver:
    """Answers the DNS queries that arrive on some sockets."""

    def __init__(
        self,
        sockets: Sequence[socket.socket],
        addresses: Mapping[str, str],
        folder: str = FOLDER,
        containers: str = CONTAINERS,
    ) -> None:
        self._sockets, self._addresses, self._folder, self._containers = sockets, addresses, folder, containers
        self._waiting: list[PendingQuery] = []
        self._cached: tuple[int, Zone] | None = None
        """The folder's modification time, and the zone that was read from it."""

    def serve(self) -> NoReturn:
        """Answers queries forever. Exceptions go to the ERROR file, because an exit would end the whole host."""
        while True:
            try:
                self.step()
            except Exception:  # noqa: BLE001 - such as a file of a wrong shape
                import traceback  # imported late, to keep each start of a host fast

                with contextlib.suppress(OSError), open(os.path.join(self._folder, ERROR), "w") as file:
                    traceback.print_exc(file=file)
                time.sleep(RECHECK_S)

    def step(self) -> None:
        """Waits for a query (only briefly if delayed answers are pending), and sends the answers that are due."""
        ready = select.select(self._sockets, [], [], RECHECK_S if self._waiting else None)[0]
        packets = [(sock, *sock.recvfrom(PACKET_MAX_BYTES)) for sock in ready]
        waiting, self._waiting = self._waiting, []
        zone, now = self._current_zone(), time.monotonic()
        for sock, packet, sender in packets:
            if (query := parse_query(packet)) is not None:
                waiting.append(self._as_in_docker(PendingQuery(query, sock, sender, now), zone))
                if query.type == A and sender[0] != PROBE_ADDRESS:
                    _count(zone, query.name)
        delays_s = {name: zone.delay_s(name) for name in {pending.query.name for pending in waiting}}
        for pending in waiting:
            if now < pending.due + delays_s[pending.query.name]:
                self._waiting.append(pending)
            elif (reply := zone.reply(pending.query, pending.stopped, pending.stopped_code)) is not None:
                with contextlib.suppress(OSError):  # the sender's address may be gone
                    pending.sock.sendto(reply, pending.sender)
        del self._waiting[WAITING_MAX:]

    def _as_in_docker(self, pending: PendingQuery, zone: Zone) -> PendingQuery:
        """Returns the query with its name's stopped hosts and their delay, if it came to one of DOCKER_ADDRESSES."""
        address = pending.sock.getsockname()[0]
        if address not in DOCKER_ADDRESSES:
            return pending
        code, delay_s = DOCKER_ADDRESSES[address]
        hosts = zone.hosts_of(pending.query.name)
        stopped = [host for host in hosts if has_stopped(os.path.join(self._containers, host))]
        if stopped and stopped == hosts:
            pending = pending._replace(due=pending.due + delay_s)
        return pending._replace(stopped=stopped, stopped_code=code)

    def _current_zone(self) -> Zone:
        """Returns the names and faults, reading the files only if one was added, replaced or removed.

        A server that cannot connect to a peer may look up its name hundreds of times a second.
        """
        now_ns, modified_ns = time.time_ns(), os.stat(self._folder).st_mtime_ns
        if self._cached is not None and self._cached[0] == modified_ns:
            return self._cached[1]
        zone = Zone(self._folder, self._addresses)
        self._cached = (modified_ns, zone) if now_ns - modified_ns > SETTLED_NS else None
        return zone


def _count(zone: Zone, name: str) -> None:
    """Counts one lookup of the name in the counter file of each fault that affects it."""
    for path in zone.faults_of(name):
        affected = read(path + AFFECTED)
        write(path + AFFECTED, {**affected, name: affected.get(name, 0) + 1})


def main(addresses_json: str, report_descriptor: str, ready_message: str) -> NoReturn:
    """Listens, sends `ready_message` to the lab's supervisor through an inherited socket, and serves forever."""
    sockets = [listen(PORT, address) for address in (ADDRESS, *DOCKER_ADDRESSES)]
    resolver = LabResolver(sockets, json.loads(addresses_json))
    with socket.socket(fileno=int(report_descriptor)) as report:
        report.send(ready_message.encode())
    resolver.serve()


if __name__ == "__main__":
    main(*sys.argv[1:])
