"""The kernel's device-mapper, by the calls that `dmsetup` makes.

A device has a table, here of one line, that says what becomes of its reads and writes: `0 2048 linear 7:0 0` passes
all 2048 sectors on to device 7:0, from its sector 0 on.

Why not `dmsetup`: a fault changes a table at an instant that matters, and a host may be starved.  A program then takes
seconds to start, and `dmsetup create` waits for ever if udev does not run.

Every function raises Refused.
"""

from __future__ import annotations

import fcntl
import os
import struct

from onethrone.nemesis.injector.errors import Refused

CONTROL = "/dev/mapper/control"

# linux/dm-ioctl.h: dm_ioctl, dm_target_spec, the commands, and the flags.
_HEAD = struct.Struct("=3I7IQ128s129s7x")
_TARGET = struct.Struct("=QQiI16s")
_VERSION = (4, 0, 0)
_CREATE, _REMOVE, _SUSPEND, _LOAD, _STATUS = 3, 4, 6, 9, 12
_OF_TABLE, _SKIP_LOCKFS, _NO_FLUSH, _DEFERRED = 1 << 4, 1 << 10, 1 << 11, 1 << 17
_BUFFER_BYTES = 1024
"""With a larger buffer, `fcntl.ioctl` lets no other thread run until the kernel has answered."""


def create(name: str, table: str) -> str:
    """Make a device.  Returns the path of its node, which the kernel makes, whatever udev does."""
    device, _ = _call(_CREATE, name)
    load(name, table)
    return "/dev/dm-%d" % os.minor(device)


def load(name: str, table: str, synced: bool = False) -> None:
    """Give the device another table, while it is in use.  `synced`: its file system is written out first.

    Resuming a device replaces its table in one step.  So if the injector is killed here, no write waits for ever.
    """
    start, length, target, arguments = table.split(" ", 3)
    spec = _TARGET.pack(int(start), int(length), 0, 0, target.encode())
    _call(_LOAD, name, data=spec + arguments.encode() + b"\0", targets=1)
    # To write the file system first, or what waits in the old table, may take long, or fail.
    _call(_SUSPEND, name, 0 if synced else _SKIP_LOCKFS | _NO_FLUSH)


def table_of(name: str) -> str:
    """The table that is in force."""
    _, data = _call(_STATUS, name, _OF_TABLE)
    start, length, _, _, target = _TARGET.unpack_from(data)
    arguments = data[_TARGET.size :].split(b"\0", 1)[0]
    return "%d %d %s %s" % (start, length, target.rstrip(b"\0").decode(), arguments.decode().strip())


def remove(name: str) -> None:
    """Remove the device, as soon as nobody uses it any more."""
    _call(_REMOVE, name, _DEFERRED)


def _call(command: int, name: str, flags: int = 0, data: bytes = b"", targets: int = 0) -> tuple[int, bytes]:
    """Returns the device's number, and the kernel's reply."""
    head = _HEAD.pack(*_VERSION, _BUFFER_BYTES, _HEAD.size, targets, 0, flags, 0, 0, 0, name.encode(), b"")
    buffer = bytearray((head + data).ljust(_BUFFER_BYTES, b"\0"))
    request = 3 << 30 | _HEAD.size << 16 | 0xFD << 8 | command  # _IOWR
    try:
        with open(CONTROL, "rb") as control:
            fcntl.ioctl(control, request, buffer)
    except OSError as error:
        raise Refused("device-mapper: %s: %s" % (name, error.strerror)) from None
    answer = _HEAD.unpack_from(buffer)
    return answer[10], bytes(buffer[answer[4] :])
