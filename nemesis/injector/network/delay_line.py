"""A delay line delays outgoing packets inside the injector, so it needs no kernel module such as netem.

Each fault has its own line, which is a thread. nftables rules (`nemesis.injector.network.net`) mark the fault's packets
as they leave a device, and divert them to loopback. There the line reads them, and another rule drops them. When a
packet is due, the line sends it on its original device, with a mark that only the rules of later lines divert.

    server --> eth0's egress hook --mark, fwd--> lo --> line 1 --+
                 |     ^-----------------------------------------+
                 v
              the wire

The rules:

1.  A packet passes once through each line that matches it, so the delays of overlapping faults add up.
2.  Each packet gets its own uniformly random jitter, as with netem. So packets may overtake each other.
3.  A packet's delay counts from the kernel's timestamp, so a busy host adds no delay until the line falls behind.
4.  Before a packet is corrupted, its checksum is filled in, so that the receiver notices the corruption.
5.  When the fault ends, all waiting packets are sent at once.
6.  A line has no process or device of its own. No server fault can affect it, and it ends with the injector.

Example: `{"delay": {"delay_ms": 50, "jitter_ms": 20}}` may end with this evidence:

    {"packets": 812, "lost": 0, "delay_ms": {"min": 30.1, "mean": 50.4, "max": 71.3}}
"""

from __future__ import annotations

import array
import contextlib
import heapq
import math
import random
import select
import socket
import struct
import threading
import time
from typing import Any, NamedTuple

from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.network import packet_queues

BACKEND = "delay-line"
LOOPBACK = "lo"

FIRST_MARK, LAST_MARK = 0x7E1E0000, 0x7E1EFFFF
"""A line sends with the first mark plus its number. Packets on their way to it also have a device's number."""
LINES_MAX = 255
HELD_MAX_BYTES = 100_000_000
"""Maximum bytes that wait in one line; more are lost."""
SOCKET_BYTES = 8 << 20
READS_MAX = 64
"""Maximum number of packets that a line reads before it sends those that are due."""
STOP_S = 5.0
"""Maximum seconds for a line to send what it holds."""

# Linux's numbers, which the socket module lacks.
_SOL_PACKET, _PACKET_STATISTICS, _PACKET_VNET_HDR, _PACKET_IGNORE_OUTGOING = 263, 6, 15, 23
_SO_SET_FILTER, _SO_RCVBUFFORCE, _SO_TIMESTAMP, _SO_MARK = 26, 33, 29, 36  # Linux calls the first SO_ATTACH_FILTER
_ETH_P_ALL, _ETHERNET_TYPES, _NEEDS_CHECKSUM = 3, (1, 772), 1

# A frame is read and sent with a `virtio_net_hdr`, which says what the device has yet to do to it.
_OFFLOADS = struct.Struct("=BBHHHH")
_ETHERNET_AT = _OFFLOADS.size
_IP_AT = _ETHERNET_AT + 14
_TIMEVAL = struct.Struct("ll")


class Impairment(NamedTuple):
    """What a line does to each packet."""

    delay_s: float = 0.0
    """The delay of each packet. Infinity holds packets until the fault ends."""
    jitter_s: float = 0.0
    overtaking: float = 0.0
    """The share of the packets that is not delayed."""
    damaged: float = 0.0
    """The share of the packets that has a bit flipped."""
    only_data: bool = False
    """Whether TCP's handshakes and acknowledgments pass at once, as those of a slow program do."""

    @classmethod
    def from_link(cls, link: packet_queues.Link, only_data: bool) -> Impairment:
        """Returns the impairment that a request's link asks for. Raises Refused if a delay line cannot apply it."""
        verb, numbers = packet_queues.parse(link)
        if verb == "slow":
            raise Refused("the delay-line backend cannot limit bandwidth")
        share = numbers.get("percent", 0) / 100
        delay_s = math.inf if verb == "hold" else numbers.get("delay_ms", 0) / 1000
        jitter_s = numbers.get("jitter_ms", 0) / 1000
        reordered = share if verb == "reorder" else 0.0
        corrupted = share if verb == "corrupt" else 0.0
        return cls(delay_s, jitter_s, reordered, corrupted, only_data)


class DelayStatistics:
    """Counts what a delay line has actually done to packets."""

    def __init__(self) -> None:
        self.packets = self.lost = self.damaged = self.overtook = self.released = self.delayed = 0
        self.least_s, self.total_s, self.most_s = math.inf, 0.0, 0.0

    def add_delay(self, delay_s: float) -> None:
        """Records the measured delay of one packet."""
        self.delayed += 1
        self.total_s += delay_s
        self.least_s, self.most_s = min(self.least_s, delay_s), max(self.most_s, delay_s)

    def evidence(self) -> dict[str, Any]:
        """Returns the packet counts, and the minimum, mean and maximum delay.

        `released` packets were not due yet when the fault ended, and do not count toward `delay_ms`.
        """
        counts = {"damaged": self.damaged, "overtook": self.overtook, "released": self.released}
        evidence: dict[str, Any] = {"packets": self.packets, "lost": self.lost}
        evidence.update((name, count) for name, count in counts.items() if count)
        if self.delayed:
            delays_s = {"min": self.least_s, "mean": self.total_s / self.delayed, "max": self.most_s}
            evidence["delay_ms"] = {name: round(delay_s * 1000, 1) for name, delay_s in delays_s.items()}
        return evidence


class _Packet(NamedTuple):
    """A packet that waits in a delay line. Packets sort by their due time, and then by order of arrival."""

    due: float
    number: int
    arrived: float
    device: str
    frame: bytes


class DelayLine:
    """One fault's delay line. Its thread runs from its creation, which may raise Refused or OSError, until `stop`."""

    def __init__(self, number: int, devices: list[str], impairment: Impairment) -> None:
        self.mark = FIRST_MARK + number
        self.inlets = {device: self.mark + (index << 8) for index, device in enumerate(devices, 1)}
        """By device, the mark that brings its packets here."""
        self.error = ""
        """Why the line has failed, or "" while it works."""
        self._impairment, self._measurement, self._random = impairment, DelayStatistics(), random.Random()
        self._waiting: list[_Packet] = []
        self._waiting_bytes = 0
        self._senders: dict[tuple[str, bytes], socket.socket] = {}
        self._done = threading.Event()
        with contextlib.ExitStack() as sockets:
            self._stop_reader, self._stop_writer = map(sockets.enter_context, socket.socketpair())
            self._readers = {sockets.enter_context(_reader(mark)): device for device, mark in self.inlets.items()}
            for device in devices:
                _check_device(self._sender(device, b"", sockets), device)
            self._sockets = sockets.pop_all()
        threading.Thread(target=self._run, name="delay line", daemon=True).start()

    def stop(self) -> dict[str, Any]:
        """Sends all waiting packets, stops the line, and returns its statistics. Raises Refused on a timeout."""
        with contextlib.suppress(OSError):  # it has ended already
            self._stop_writer.shutdown(socket.SHUT_WR)
        if not self._done.wait(DEADLINES.blocking(STOP_S)):
            raise Refused("the delay-line backend has not released all packets")
        return self._measurement.evidence()

    def _run(self) -> None:
        """Processes packets in the line's thread until it is stopped. Stores any exception in `error`."""
        with self._sockets:  # closed after `_done` is set, because closing a socket takes tens of milliseconds
            try:
                while self._step():
                    continue
                self._release()
            except Exception as error:  # noqa: BLE001 - the injector ends the fault, and tells the controller
                self.error = "the delay-line backend failed: %r" % error
            self._done.set()

    def _step(self) -> bool:
        """Waits for packets, reads new ones and sends those that are due. Returns False when the line must stop."""
        wait_s = min(1.0, max(0.0, self._waiting[0].due - time.monotonic())) if self._waiting else None
        ready = select.select([self._stop_reader, *self._readers], [], [], wait_s)[0]
        for reader in self._readers:
            if reader in ready:
                self._read(reader)
        while self._waiting and self._waiting[0].due <= time.monotonic():
            packet = heapq.heappop(self._waiting)
            self._waiting_bytes -= len(packet.frame)
            self._send(packet.device, packet.frame)
            self._measurement.add_delay(time.monotonic() - packet.arrived)
        return self._stop_reader not in ready

    def _release(self) -> None:
        """Reads the last packets, counts those that the kernel dropped, and sends all waiting packets at once."""
        for reader in self._readers:
            while self._read(reader):
                continue
            statistics = reader.getsockopt(_SOL_PACKET, _PACKET_STATISTICS, 8)
            self._measurement.lost += struct.unpack("II", statistics)[1]
        self._measurement.released = len(self._waiting)
        for packet in sorted(self._waiting):
            self._send(packet.device, packet.frame)

    def _read(self, reader: socket.socket) -> bool:
        """Reads and handles up to READS_MAX packets from the socket. Returns True if there may be more."""
        for _ in range(READS_MAX):
            try:
                frame, stamps, _, _ = reader.recvmsg(1 << 17, socket.CMSG_SPACE(_TIMEVAL.size))
            except BlockingIOError:
                return False
            seconds, microseconds = _TIMEVAL.unpack(stamps[0][2])
            age_s = max(0.0, time.time() - seconds - microseconds / 1e6)
            self._accept(self._readers[reader], frame, time.monotonic() - age_s)
        return True

    def _accept(self, device: str, frame: bytes, arrived: float) -> None:
        """Applies the impairment to a new frame, which may be corrupted, sent at once, queued or dropped.

        `arrived` is the monotonic time in seconds at which the kernel saw the frame.
        """
        impairment, measurement, generate = self._impairment, self._measurement, self._random
        if impairment.only_data and not has_data(frame[_IP_AT:]):
            self._send(device, frame)
            return
        measurement.packets += 1
        if generate.random() < impairment.damaged:
            measurement.damaged += 1
            if frame[1]:  # several segments, which get their checksums later; the receiver would drop a bad one
                return
            frame = with_bit_flipped(with_checksum(frame), generate)
        if not impairment.delay_s or generate.random() < impairment.overtaking:
            if self._waiting:
                measurement.overtook += 1
            self._send(device, frame)
        elif self._waiting_bytes + len(frame) > HELD_MAX_BYTES:
            measurement.lost += 1
        else:
            due = arrived + impairment.delay_s + generate.uniform(-impairment.jitter_s, impairment.jitter_s)
            heapq.heappush(self._waiting, _Packet(due, measurement.packets, arrived, device, frame))
            self._waiting_bytes += len(frame)

    def _send(self, device: str, frame: bytes) -> None:
        """Sends a frame on its original device, and counts it as lost if that fails."""
        ethertype = int.from_bytes(frame[_IP_AT - 2 : _IP_AT], "big")
        to = frame[_IP_AT + 16 : _IP_AT + 20] if ethertype == 0x0800 else frame[_IP_AT + 24 : _IP_AT + 40]
        sender = self._sender(device, to, self._sockets)
        try:
            if device == LOOPBACK:
                sender.sendto(with_checksum(frame)[_IP_AT:], (socket.inet_ntop(sender.family, to), 0))
            else:
                sender.sendto(frame, (device, ethertype))
        except OSError:  # a full queue, or a rule of another fault
            self._measurement.lost += 1

    def _sender(self, device: str, to: bytes, sockets: contextlib.ExitStack) -> socket.socket:
        """Returns the cached raw socket for sending to the packed IP address `to` through this device.

        Each address has its own socket. Otherwise a link that another fault blocks would fill the send buffer for all.
        """
        if (device, to) not in self._senders:
            if device == LOOPBACK and to:  # the kernel takes a frame from 127.0.0.1 for a forgery
                family = socket.AF_INET if len(to) == 4 else socket.AF_INET6
                sender = sockets.enter_context(socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_RAW))
            else:
                sender = sockets.enter_context(_packet_socket())
            sender.setblocking(False)
            sender.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SOCKET_BYTES)
            sender.setsockopt(socket.SOL_SOCKET, _SO_MARK, self.mark)
            self._senders[device, to] = sender
        return self._senders[device, to]


def free_number(lines: list[DelayLine]) -> int:
    """Returns the lowest line number that none of these lines uses. Raises Refused if all are taken."""
    free = set(range(1, LINES_MAX + 1)).difference(line.mark - FIRST_MARK for line in lines)
    if not free:
        raise Refused("at most %d faults can delay packets at the same time" % LINES_MAX)
    return min(free)


def _packet_socket() -> socket.socket:
    """Returns a raw packet socket whose frames start with a `virtio_net_hdr`."""
    sock = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
    sock.setsockopt(_SOL_PACKET, _PACKET_VNET_HDR, 1)
    return sock


def _check_device(sock: socket.socket, device: str) -> None:
    """Binds the socket to the device. Raises Refused unless it is an Ethernet or loopback device."""
    sock.bind((device, 0))
    if sock.getsockname()[3] not in _ETHERNET_TYPES:
        raise Refused("%s is not an Ethernet device, so its packets can only be delayed by netem" % device)


def _reader(mark: int) -> socket.socket:
    """Returns a non-blocking socket that receives the frames that arrive on loopback with this firewall mark."""
    load_mark, if_equal, accept = (0x20, 0, 0, 0xFFFFF014), (0x15, 0, 1, mark), (0x06, 0, 0, 0xFFFFFFFF)
    steps = (load_mark, if_equal, accept, (0x06, 0, 0, 0))  # classic BPF (linux/filter.h)
    program = array.array("B", b"".join(struct.pack("HBBI", *step) for step in steps))
    sock = _packet_socket()
    sock.setblocking(False)
    sock.setsockopt(socket.SOL_SOCKET, _SO_SET_FILTER, struct.pack("HP", len(steps), program.buffer_info()[0]))
    sock.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMP, 1)
    sock.setsockopt(_SOL_PACKET, _PACKET_IGNORE_OUTGOING, 1)
    try:
        sock.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, SOCKET_BYTES)
    except PermissionError:  # root of a user namespace gets no more than the machine's limit
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SOCKET_BYTES)
    sock.bind((LOOPBACK, _ETH_P_ALL))
    return sock


def has_data(packet: bytes) -> bool:
    """Returns True if an IP packet is a UDP datagram, or a TCP segment with a payload."""
    if packet[0] >> 4 == 4:  # IPv4
        protocol, header_bytes = packet[9], packet[0] % 16 * 4
    else:
        protocol, header_bytes = packet[6], 40
    if protocol == socket.IPPROTO_TCP and len(packet) > header_bytes + 12:
        tcp_header_bytes = packet[header_bytes + 12] // 16 * 4
        return len(packet) > header_bytes + tcp_header_bytes
    return protocol == socket.IPPROTO_UDP


def with_checksum(frame: bytes) -> bytes:
    """Returns the frame with its Internet checksum (RFC 1071) filled in.

    With checksum offloading, the sender expects the network device to compute it. Other frames are returned unchanged.
    """
    flags, _, _, _, start, offset = _OFFLOADS.unpack_from(frame)
    if not flags & _NEEDS_CHECKSUM:
        return frame
    covered, at = frame[_ETHERNET_AT + start :], _ETHERNET_AT + start + offset
    checksum = 0xFFFF - int.from_bytes(covered + bytes(len(covered) % 2), "big") % 0xFFFF
    return bytes(_ETHERNET_AT) + frame[_ETHERNET_AT:at] + checksum.to_bytes(2, "big") + frame[at + 2 :]


def with_bit_flipped(frame: bytes, generate: random.Random) -> bytes:
    """Returns the frame with one random bit flipped after the IP header, which is needed to send it."""
    damaged = bytearray(frame)
    header_bytes = frame[_IP_AT] % 16 * 4 if frame[_IP_AT] >> 4 == 4 else 40
    offset = generate.randrange(min(_IP_AT + header_bytes, len(frame) - 1), len(frame))
    damaged[offset] ^= 1 << generate.randrange(8)
    return bytes(damaged)
