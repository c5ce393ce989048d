"""Packets that leave this host late: a queue of the kernel's per fault and address.

The model.  A device that a fault needs gets a root queue of ours, an htb whose default is to hold nothing up.  Under it
hangs one class per fault and address, with the discipline that does the work: tbf (a limited rate, the rest
waits) or netem (delayed, reordered, damaged).  Which packets go into a class is decided by a rule in our nftables
table (`meta priority set`), so that nothing else that the host sends is slowed down, the control path least of all.

A link that is held up is a tbf with hardly any rate.  A frame of ours uses up what it would let through at once.  When
the fault is over, its rate becomes 10 Gbit/s, and everything in it leaves.

The rules:

1.  A device whose root queue somebody has configured is left alone, and the fault refused: what is there cannot be put
    back exactly.  The kernel's default (handle 0:) comes back by itself when ours is deleted.
2.  Our root queue has the handle 7e1e:, and is there while a fault needs it, and not a moment longer.
3.  A fault counts when the kernel lists its disciplines under the handles that they were given.
4.  An address without a route gets no packets, so it needs no queue: a peer may be in networks that we are not in.
    A fault is refused if there is no route to the address that a peer's server uses (`check_routes`).
"""

from __future__ import annotations

import contextlib
import json
import os
import socket
import subprocess
import time
from typing import Any, NamedTuple

from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.errors import NotInstalled, Refused

ROOT = "7e1e:"
"""The handle of our root queue."""
DEADLINE_S = 5.0
"""Maximum seconds that tc or ip may take."""
QUEUE_S = 10
"""Seconds of traffic, at the link's rate, that a queue holds.  More is dropped, as by any router."""

Link = dict[str, Any]

_PARAMETERS = {
    "slow": ("bytes_per_s",),
    "delay": ("delay_ms", "jitter_ms"),
    "reorder": ("percent", "delay_ms"),
    "corrupt": ("percent",),
    "hold": (),
}
_RANGES = {"bytes_per_s": (100, 1e9), "delay_ms": (1, 60_000), "jitter_ms": (0, 60_000), "percent": (0.01, 100)}
VERBS = tuple(_PARAMETERS)

HELD_BYTES_PER_S = 8
"""What a link that is held up still carries: a small packet in eight seconds.  The kernel counts no lower rate."""
HELD_MAX_BYTES = 100_000_000
"""What a link that is held up keeps; more is dropped."""
RELEASED_S = 2.0
"""Maximum seconds until everything that was held up has left."""
_ETHERTYPE = b"\x88\xb5"
"""For local experiments (IEEE 802): whoever receives such a frame drops it."""


class Queue(NamedTuple):
    device: str
    minor: int
    discipline: str
    holds: bool = False

    @property
    def classid(self) -> str:
        return "%s%x" % (ROOT, self.minor)

    @property
    def handle(self) -> str:
        return "%x:" % (0x7000 + self.minor)


class Queues:
    """The queues in force, by fault and address."""

    def __init__(self) -> None:
        self.faults: dict[str, dict[str, Queue]] = {}

    def devices(self) -> list[str]:
        return sorted({queue.device for queues in self.faults.values() for queue in queues.values()})

    def plan(self, links: dict[str, Link]) -> dict[str, Queue]:
        """The queues that the links need; nothing is done yet.  Raises Refused."""
        taken = {queue.minor for queues in self.faults.values() for queue in queues.values()}
        free = (minor for minor in range(3, 0xFFF) if minor not in taken)
        planned = {}
        for (address, link), minor in zip(links.items(), free):
            device = device_to(address)
            if not device:
                continue
            arguments = _holding_tbf(HELD_BYTES_PER_S, _frame_bytes(device)) if "hold" in link else discipline(link)
            planned[address] = Queue(device, minor, arguments, "hold" in link)
        if not planned:
            raise Refused("there is no route to %s" % ", ".join(links))
        return planned

    def add(self, fault_id: str, queues: dict[str, Queue]) -> dict[str, Any]:
        """Make them, and read them back.  Raises Refused, and then there are none of the fault's."""
        script = []
        for device in sorted({queue.device for queue in queues.values()}):
            if device not in self.devices():
                root = _root(device)
                if root.get("handle", "0:") not in ("0:", ROOT):
                    raise Refused(
                        "%s already has a tc qdisc (%s %s), which Onethrone will not replace"
                        % (device, root.get("kind"), root.get("handle"))
                    )
                script.append("qdisc replace dev %s root handle %s htb" % (device, ROOT))
        self.faults[fault_id] = queues
        for queue in queues.values():
            where = "dev %s parent %s" % (queue.device, ROOT)
            script.append("class add %s classid %s htb rate 10gbit quantum 60000" % (where, queue.classid))
            leaf = (queue.device, queue.classid, queue.handle, queue.discipline)
            script.append("qdisc add dev %s parent %s handle %s %s" % leaf)
        try:
            _tc("-batch", "-", stdin="\n".join(script) + "\n")
            missing = [queue for queue in queues.values() if queue.handle not in _handles(queue.device)]
            if missing:
                raise Refused("the kernel does not list %s" % ", ".join(queue.handle for queue in missing))
            for queue in queues.values():
                if queue.holds:
                    _drain_tokens(queue)
        except Refused:
            with contextlib.suppress(Refused):  # why they could not be made is what counts
                self.remove(fault_id)
            raise
        return {"queues": len(queues)}

    def remove(self, fault_id: str) -> None:
        """Take the fault's queues away; packets that wait in them are lost.  Raises Refused if they are still there."""
        for queue in self.faults.get(fault_id, {}).values():
            if queue.holds:
                _release(queue)
        fault_queues = self.faults.get(fault_id, {}).values()
        in_use = {
            queue.device for other, queues in self.faults.items() if other != fault_id for queue in queues.values()
        }
        for device in sorted({queue.device for queue in fault_queues} - in_use):
            if not delete_root(device):
                raise Refused("cannot remove Onethrone's tc qdisc from %s" % device)
        for queue in fault_queues:
            where = ("dev", queue.device, "classid", queue.classid)
            if queue.device in in_use and _tc("class", "show", *where).strip():
                _tc("class", "del", *where)
                if queue.handle in _handles(queue.device):
                    raise Refused("cannot remove Onethrone's tc qdisc %s from %s" % (queue.handle, queue.device))
        self.faults.pop(fault_id, None)  # only now, or a second try would find nothing to undo, and succeed

    def heal(self) -> None:
        for fault_id in list(self.faults):
            self.remove(fault_id)


def check_routes(addresses: list[str]) -> None:
    """Raises Refused if this host has no route to one of the addresses."""
    unrouted = [address for address in addresses if not device_to(address)]
    if unrouted:
        raise Refused("there is no route to %s" % ", ".join(unrouted))


def discipline(link: Link) -> str:
    """The discipline's arguments for tc.  Raises Refused."""
    verb, numbers = parse(link)
    if verb == "slow":
        rate = int(numbers["bytes_per_s"])
        return "tbf rate %dbps burst %d limit %d" % (rate, max(3000, rate // 10), max(30_000, rate * QUEUE_S))
    if verb == "delay":
        return "netem limit 100000 delay %(delay_ms)gms %(jitter_ms)gms" % numbers
    if verb == "reorder":
        # netem sends this share at once, and the others after the delay.
        return "netem limit 100000 delay %(delay_ms)gms reorder %(percent)g%%" % numbers
    return "netem limit 100000 corrupt %(percent)g%%" % numbers


def parse(link: Link) -> tuple[str, dict[str, float]]:
    """The verb of a link that is queued, and its numbers.  Raises Refused."""
    verb = next((verb for verb in VERBS if verb in link), "")
    if set(link) != {verb} or not isinstance(link[verb], dict):
        raise Refused("a queued link needs exactly one of %s, with an object as its value" % ", ".join(VERBS))
    numbers = {name: link[verb].get(name, 0 if name == "jitter_ms" else None) for name in _PARAMETERS[verb]}
    for name, value in numbers.items():
        low, high = _RANGES[name]
        if isinstance(value, bool) or not isinstance(value, (int, float)) or not low <= value <= high:
            raise Refused("%s: %s: %r is not a number between %g and %g" % (verb, name, value, low, high))
    return verb, numbers


def _holding_tbf(bytes_per_s: int, burst: int) -> str:
    return "tbf rate %dbps burst %d limit %d" % (bytes_per_s, burst, HELD_MAX_BYTES)


def _frame_bytes(device: str) -> int:
    """The length of the longest frame."""
    try:
        with open("/sys/class/net/%s/mtu" % device, encoding="ascii") as file:
            return int(file.read()) + 14
    except (OSError, ValueError):
        return 1514


def _drain_tokens(queue: Queue) -> None:
    """Send a frame through the queue that is as long as what it would let through now.  Raises Refused."""
    _send_frame(queue, _frame_bytes(queue.device))
    sent = _statistics(queue).get("bytes", 0)
    if sent < _frame_bytes(queue.device):
        raise Refused("the tc qdisc %s is not holding packets back" % queue.handle)


def _release(queue: Queue) -> None:
    """Everything in the queue leaves at once.  Packets that do not within `RELEASED_S` are lost, as by any switch."""
    where = "qdisc change dev %s parent %s handle %s " % (queue.device, queue.classid, queue.handle)
    try:
        _tc(*where.split(), *_holding_tbf(1_250_000_000, HELD_MAX_BYTES).split())
        _send_frame(queue, 60)  # the kernel looks at a queue when something comes into it
        until = time.monotonic() + RELEASED_S
        while _statistics(queue).get("qlen", 0) and time.monotonic() < until:
            time.sleep(0.002)
    except Refused:
        return  # somebody has deleted it


def _send_frame(queue: Queue, length: int) -> None:
    """A frame to nobody."""
    frame = b"\x02" + bytes(5) + b"\x02" + bytes(5) + _ETHERTYPE
    try:
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as raw:
            raw.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, int(ROOT[:-1], 16) << 16 | queue.minor)
            raw.bind((queue.device, 0))
            raw.send(frame.ljust(length, b"\0"))
    except OSError as error:
        raise Refused("cannot send a frame on %s: %s" % (queue.device, error)) from None


def _statistics(queue: Queue) -> dict[str, Any]:
    qdiscs = json.loads(_tc("-json", "-s", "qdisc", "show", "dev", queue.device) or "[]")
    return next((qdisc for qdisc in qdiscs if qdisc["handle"] == queue.handle), {})


def our_devices() -> list[str]:
    """The devices that have a root queue of ours.  Raises Refused."""
    qdiscs = json.loads(_tc("-json", "qdisc", "show") or "[]")
    return [str(qdisc["dev"]) for qdisc in qdiscs if qdisc.get("root") and qdisc.get("handle") == ROOT]


def delete_root(device: str) -> bool:
    """Deletes our root queue of the device, if it is there.  False: it may still be."""
    try:
        if _root(device).get("handle") == ROOT:
            _tc("qdisc", "del", "dev", device, "root")
            return _root(device).get("handle") != ROOT
    except Refused:
        return device not in [name for _, name in socket.if_nameindex()]
    return True


def _root(device: str) -> dict[str, Any]:
    qdiscs = json.loads(_tc("-json", "qdisc", "show", "dev", device) or "[]")
    return next((qdisc for qdisc in qdiscs if qdisc.get("root")), {})


def _handles(device: str) -> list[str]:
    return [qdisc["handle"] for qdisc in json.loads(_tc("-json", "qdisc", "show", "dev", device) or "[]")]


def device_to(address: str) -> str:
    """The device that packets to the address leave by; empty if there is no route."""
    try:
        routes = json.loads(_run(["ip", "-json", "route", "get", address]) or "[]")
    except Refused as error:
        if "RTNETLINK answers" not in str(error):  # the kernel's no: unreachable, prohibited, or a black hole
            raise
        return ""
    return str(routes[0].get("dev", "")) if routes else ""


def _tc(*arguments: str, stdin: str = "") -> str:
    return _run(["tc", *arguments], stdin)


def _run(command: list[str], stdin: str = "") -> str:
    environment = dict(os.environ, PATH=os.environ.get("PATH", "") + ":/usr/sbin:/sbin", LC_ALL="C")
    try:
        result = subprocess.run(
            command,
            input=stdin.encode(),
            capture_output=True,
            timeout=DEADLINES.blocking(DEADLINE_S),
            check=False,
            env=environment,
        )
    except FileNotFoundError:
        raise NotInstalled("%s is not installed on this host: apt install iproute2" % command[0]) from None
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Refused("cannot run %s: %s" % (command[0], error)) from None
    if result.returncode != 0:
        errors = result.stderr.decode("utf-8", "replace").strip().splitlines()
        raise Refused("%s: %s" % (" ".join(command[:4]), errors[0] if errors else "exit status %d" % result.returncode))
    return result.stdout.decode("utf-8", "replace")
