"""Hosts that boot in the middle of a run.

Their monotonic clock restarts, their kernel has a new boot id, and data that was not synced is partly or wholly lost.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Sequence
from typing import Any

from onethrone.harness import HostError
from onethrone.harness.hosts.privileges import SharedFolder
from onethrone.harness.hosts.ssh.remote import UNREACHABLE, Remote

DEADLINE_S = 600.0
"""Maximum seconds for a host to boot. Without KVM a virtual machine takes minutes on a busy machine."""
BOOT_GAP_NS = 1_000_000_000
"""The time that is assumed between a host's last message before a boot and its first one after it."""

TAIL_BYTES = 4 << 20
"""Maximum bytes of each log to save before a power cut. The kernel has already written data older than 30 s."""

_TIME_FIELDS = ("sent", "received", "began", "done", "since", "host_time")
"""The fields of an injector's message that are times of its host's monotonic clock."""


class BootClock:
    """Joins the monotonic clocks of a host's boots into one that never goes back, so that its reports stay in order."""

    def __init__(self) -> None:
        self.shift_ns = 0
        """The offset that is added to the timestamps of the current boot."""
        self._last = 0
        self._rebooted = False

    def note_reboot(self) -> None:
        """Records that the host has rebooted, so that the next message determines a new offset."""
        self._rebooted = True

    def shift_times(self, message: dict[str, Any]) -> None:
        """Adds the current boot's offset to the timestamps in an injector's message, in place."""
        if self._rebooted:
            self._rebooted = False
            self.shift_ns = max(0, self._last + BOOT_GAP_NS - message["sent"])
        if self.shift_ns:
            message.update({name: message[name] + self.shift_ns for name in _TIME_FIELDS if message.get(name)})
            message["wall"] = [ahead - self.shift_ns for ahead in message["wall"]]
        self._last = message["sent"]


def boot_id(remote: Remote) -> str:
    """Returns the kernel's ID of the host's current boot. Raises HostError."""
    return remote.run("cat /proc/sys/kernel/random/boot_id", idempotent=True).text


def save_log_tails(folder: SharedFolder, logs: Sequence[str]) -> str:
    """Returns the encoded ends of the log files in `folder`, for `await_boot` to restore after a power cut.

    Syncing the logs instead would also flush data that the server failed to sync, and hide its bug. Raises HostError.
    """
    return folder.run(f'cd "$1" && {shlex.join(["python3", "-c", _SAVE_TAILS, str(TAIL_BYTES), *logs])}')


def await_boot(remote: Remote, folder: SharedFolder, path: str, tails: str = "") -> tuple[int, int]:
    """Waits until a rebooted host is usable, restores `tails`, and truncates the file `path` after its last whole line.

    Returns the number of lines left in that file, and its size in bytes. Raises HostError.
    """
    until = time.monotonic() + DEADLINE_S
    while True:
        try:
            remote.reconnect()
            folder.make()
            lines, size = folder.run(
                f"python3 -c {shlex.quote(_RESTORE_TAILS)} {shlex.quote(path)}", tails.encode()
            ).split()
            return int(lines), int(size)
        except UNREACHABLE as error:
            if time.monotonic() > until:
                raise HostError(remote.name, f"the host was powered on, but is still unusable: {error}") from None
            time.sleep(1.0)


# Symlinks are skipped, because they may point to somebody else's files.
_SAVE_TAILS = """
import binascii, os, sys, zlib
for path in map(os.path.abspath, sys.argv[2:]):
    if os.path.isfile(path) and os.path.realpath(path) == path:
        with open(path, "rb") as file:
            at = file.seek(max(0, os.path.getsize(path) - int(sys.argv[1])))
            print(at, binascii.b2a_base64(zlib.compress(file.read(), 1), newline=False).decode(), path)
"""
# Restored files get the modification time 0: a journal that is older than the boot tells its server that the disk may
# have changed (`node.agent.journal`).
_RESTORE_TAILS = """
import binascii, os, sys, zlib
for line in sys.stdin.read().splitlines():
    at, end, path = line.split(" ", 2)
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
        if os.path.getsize(path) >= int(at):
            file.seek(int(at))
            file.write(zlib.decompress(binascii.a2b_base64(end)))
    os.utime(path, (0, 0))
path = sys.argv[1]
data = open(path, "rb").read() if os.path.exists(path) else b""
size = data.rfind(b"\\n") + 1
if size < len(data):
    os.truncate(path, size)
print(data[:size].count(b"\\n"), size)
"""
