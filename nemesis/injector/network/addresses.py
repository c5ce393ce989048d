"""Changes the IP address of a lab host, as happens to a rescheduled Kubernetes pod.

A host starts with its *home* address. The controller's requests and the server's definition always name hosts by their
home addresses, however often they have moved. Every host has a copy of the run's address *book*, which maps home
addresses to current ones. The firewall (`nemesis.injector.network.net`), the resolver and the server's command follow
the book.

The rules:

1.  A lab derives a host's MAC address from its home address, and the MAC address never changes.
2.  At each start, any earlier address of this host is replaced by the current one in the server's command, environment
    and files. A pod gets its address from the downward API in the same way.
3.  Before a host moves, its home address is saved as the alias of its network device. So `restore` needs no other
    state, and works after any crash.
4.  A host announces its address by ARP. Otherwise its peers would keep sending to the host that had it before.

Example:

    >>> replace_addresses("--listen=10.42.0.1:2380,10.42.0.10:2380", ["10.42.0.1"], "10.42.0.51")
    '--listen=10.42.0.51:2380,10.42.0.10:2380'
"""

from __future__ import annotations

import contextlib
import ipaddress
import json
import os
import re
import socket
import stat
import struct
from collections.abc import Iterable
from typing import Any

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.errors import Refused

DEVICE, PREFIX_BITS = "eth0", 24
MARK = "onethrone: was "
FILE_MAX_BYTES = 1 << 20
"""A larger file is not taken for a configuration file, and is never rewritten."""

_ALIAS = "/sys/class/net/%s/ifalias" % DEVICE
_ARP = 0x0806


def mac_of(home: str) -> str:
    """Returns the MAC address of the lab host with this home address."""
    return ":".join("%02x" % byte for byte in b"\x02\x00" + socket.inet_aton(home))


def address_pattern(addresses: Iterable[str]) -> str:
    """Returns a regular expression that matches any of these IPv4 addresses, but not part of a longer one."""
    return r"(?<![\d.])(?:%s)(?!\.?\d)" % "|".join(map(re.escape, addresses))


def replace_addresses(text: str, old: Iterable[str], new: str) -> str:
    """Returns `text` with each of the `old` IPv4 addresses replaced by `new`."""
    return re.sub(address_pattern(old), new, text)


def check_book(book: object) -> dict[str, str]:
    """Validates and returns a request's address book, which maps home addresses to current ones. Raises Refused."""
    try:
        if isinstance(book, dict):
            return {str(ipaddress.ip_address(home)): str(ipaddress.ip_address(now)) for home, now in book.items()}
    except ValueError:
        pass
    raise Refused('"book" must be an object: home address -> current address')


def check_home(home: object) -> None:
    """Raises Refused unless `home` is the address that the lab assigned to this host.

    With any other address, the peers' firewall rules would match the wrong MAC address.
    """
    if not isinstance(home, str) or _read("/sys/class/net/%s/address" % DEVICE).strip() != mac_of(home):
        raise Refused(
            "%s is not the address that the lab assigned to this host; if a run was killed, use `onethrone heal`"
            % (home,)
        )


class OwnAddress:
    """This host's current IP address and its earlier ones."""

    def __init__(self) -> None:
        self.current = ""
        """Empty until the host first moves."""
        self.files: list[str] = []
        """The server's files that may have its address."""
        self._earlier: set[str] = set()

    def move(self, home: str, address: str) -> None:
        """Replaces the host's IP address with `address`, and verifies that. Raises Refused and OSError.

        `home` is saved first, so that `restore` can undo the move.
        """
        linux.run("ip", "link", "set", DEVICE, "alias", MARK + home)
        self._earlier.add(self.current or home)
        _assign(address)
        self.current = address

    def announce(self) -> None:
        """Announces the current address to the peers by ARP, if the host has moved. Raises OSError."""
        if self.current:
            _announce(self.current)

    def follow(self, definition: dict[str, Any]) -> dict[str, Any]:
        """Returns the server's definition with this host's earlier addresses replaced by the current one.

        Also makes that replacement in the text files among `files`. Raises OSError.
        """
        if not self.current:
            return definition
        for path in self.files:
            with contextlib.suppress(FileNotFoundError):
                if stat.S_ISREG(os.lstat(path).st_mode) and os.path.getsize(path) <= FILE_MAX_BYTES:
                    text = _read(path)
                    _rewrite(path, text if "\0" in text else replace_addresses(text, self._earlier, self.current))
        followed: dict[str, Any] = _replaced(definition, self._earlier, self.current)
        return followed


def _replaced(value: Any, old: Iterable[str], new: str) -> Any:
    """Returns a copy of a JSON value in whose strings the `old` addresses are replaced by `new`."""
    if isinstance(value, dict):
        return {key: _replaced(item, old, new) for key, item in value.items()}
    if isinstance(value, list):
        return [_replaced(item, old, new) for item in value]
    return replace_addresses(value, old, new) if isinstance(value, str) else value


def restore() -> list[str]:
    """Gives the host its home address back, and returns a description of that, or [] if it had not moved.

    Raises Refused and OSError.
    """
    alias = _read(_ALIAS).strip() if os.path.exists(_ALIAS) else ""
    if not alias.startswith(MARK):
        return []
    _assign(alias[len(MARK) :])
    linux.run("ip", "link", "set", DEVICE, "alias", "")
    return ["address of %s" % DEVICE]


def try_restore() -> str | None:
    """Gives the host its home address back. Returns an error message if that fails, and None otherwise."""
    try:
        restore()
    except (Refused, OSError) as error:
        return "could not restore the host's original address (%s)" % error
    return None


def _assign(address: str) -> None:
    """Makes this the device's only address in its subnet, verifies that, and announces it by ARP."""
    network = "%s/%d" % (address, PREFIX_BITS)
    linux.run("ip", "-4", "address", "flush", "dev", DEVICE, "to", network)
    linux.run("ip", "address", "add", network, "dev", DEVICE)
    devices = json.loads(linux.run("ip", "-json", "-4", "address", "show", "dev", DEVICE, "to", network))
    actual = [entry["local"] for device in devices for entry in device.get("addr_info", ()) if entry]
    if actual != [address]:
        raise Refused("%s has the addresses %s, not %s" % (DEVICE, actual, address))
    _announce(address)


def _announce(address: str) -> None:
    """Broadcasts an ARP announcement of the address (RFC 5227, section 2.3)."""
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as sock:
        sock.bind((DEVICE, 0))
        mac, packed = sock.getsockname()[4], socket.inet_aton(address)
        request = struct.pack("!HHBBH", 1, 0x0800, 6, 4, 1) + mac + packed + bytes(6) + packed
        sock.sendto(request, (DEVICE, _ARP, 0, 0, b"\xff" * 6))


def _read(path: str) -> str:
    """Returns a file's content as Latin-1 text, which preserves every byte."""
    with open(path, "rb") as file:
        return file.read().decode("latin-1")


def _rewrite(path: str, text: str) -> None:
    """Writes `text` to the file if it differs. Writes in place, so that the file keeps its owner and mode."""
    if text != _read(path):
        with open(path, "r+b") as file:
            file.write(text.encode("latin-1"))
            file.truncate()
