"""Prints the role of this host's PostgreSQL for each line that it reads.  With `wait`, it exits once that is up.

Patroni's REST API tells us the role and the timeline. But PostgreSQL keeps accepting writes while its Patroni is
frozen or dead, which is how a cluster gets two primaries. So without an answer, we read PostgreSQL's data directory.
That needs neither a password nor a connection, of which the server may have none left.
"""

from __future__ import annotations

import contextlib
import functools
import os
import re
import struct
import sys
import time
from typing import TYPE_CHECKING, Any

from onethrone import on_host

ESTABLISHED = "01"
WAIT_S = 4.0
"""How long `wait` waits, in seconds. It is less than the time limit of a `ready` command."""
ANSWER_S = 1.0
"""How long a poll waits for Patroni, in seconds."""
SILENCE_S = 30.0
"""How long we leave Patroni alone if it does not answer. Otherwise our requests would pile up in its queue."""
CONTROL_STATE = struct.Struct("=16xi")
"""The start of `pg_control`: the system identifier and two version numbers, and then the state of the database."""
IN_PRODUCTION = 6
"""The state of a database that accepts writes (`DBState` in PostgreSQL's pg_control.h)."""
WAL_RECEIVER = re.compile(r"postgres: (?:.*: )?wal ?receiver(?: process)? *(?P<activity>\w*)")
"""The title of the process that streams from the primary (PostgreSQL's manual, "Standard Unix Tools")."""


def read(path: str) -> bytes:
    """Returns the content of a file. Raises OSError."""
    with open(path, "rb", buffering=0) as file:
        return file.readall()


@functools.cache
def postmaster() -> on_host.Process:
    """Returns PostgreSQL's main process. Raises `on_host.NotRunning`."""
    return on_host.find("postgres", "postmaster")


def is_up() -> bool:
    """Returns True if PostgreSQL has started and is not shutting down. Raises OSError if it exits meanwhile."""
    try:
        if not postmaster().ports or on_host.Process(postmaster().pid).argv != postmaster().argv:
            postmaster.cache_clear()  # it was not listening yet, or has exited since
        server = postmaster()
    except on_host.NotRunning:
        return False
    # After a crash, the file still says "ready", and a remaining child process does not listen.
    return bool(server.ports) and read(server.path("postmaster.pid")).split()[-1:] in ([b"ready"], [b"standby"])


def timeline_on_disk() -> int | None:
    """Returns a primary's timeline from its data directory, or None if the server is in recovery.

    A promotion starts a WAL segment on a timeline above all that the server knows. `pg_control` only has the new
    timeline after the next checkpoint.
    """
    (state,) = CONTROL_STATE.unpack_from(read(postmaster().path("global/pg_control")))
    if state != IN_PRODUCTION:
        return None
    return max(int(name[:8], 16) for name in os.listdir(postmaster().path("pg_wal")) if len(name) == 24)


def peer(process: str) -> str | None:
    """Returns the IPv4 address that a process is connected to, "" for IPv6, or None if it has no TCP connection."""
    sockets = {os.readlink(f"{process}/fd/{number}") for number in os.listdir(f"{process}/fd")}
    for table in filter(os.path.exists, (f"{process}/net/tcp", f"{process}/net/tcp6")):
        for fields in map(str.split, read(table).decode().splitlines()[1:]):
            if f"socket:[{fields[9]}]" in sockets and fields[3] == ESTABLISHED:
                octets = int(fields[2][:8], 16).to_bytes(4, sys.byteorder)
                return "" if table.endswith("6") else ".".join(map(str, octets))
    return None


def upstream() -> str | None:
    """Returns the `peer` that a replica streams from. Patroni only knows from whom the replica should stream."""
    for pid in filter(str.isdigit, os.listdir("/proc")):
        title = WAL_RECEIVER.match(on_host.Process(int(pid)).argv[0])
        # The activity is "streaming" only once the primary has written something.
        if title and title["activity"] != "idle":
            parent = read(f"/proc/{pid}/stat").rpartition(b")")[2].split()[1]
            if int(parent) == postmaster().pid:
                return peer(f"/proc/{pid}")
    return None


class Poll:
    """Finds out the server's role, again and again."""

    def __init__(self) -> None:
        # Imported late, because `wait` runs twice a second on an attached host, and needs none of its libraries.
        if TYPE_CHECKING:
            from onethrone.plugins.catalog.patroni.patroni_client import status
        else:
            from client import status

        self._status = status
        self._next_request = 0.0

    def _ask_patroni(self) -> dict[str, Any]:
        """Returns Patroni's status, or {} if it does not answer."""
        if time.monotonic() < self._next_request:
            return {}
        status = self._status(ANSWER_S)
        if not status:
            self._next_request = time.monotonic() + SILENCE_S
        return status

    def _primary_timeline(self) -> int | None:
        """Returns the timeline of a primary, or None for a replica."""
        status = self._ask_patroni()
        if "xlog" not in status:  # Patroni could not query PostgreSQL, so its role is only what it remembers
            return timeline_on_disk()
        return status["timeline"] if status["role"] in ("primary", "master") else None

    def _role(self) -> str:
        """Returns the role, such as "primary on timeline 3". Raises OSError if a process exits meanwhile."""
        if not is_up():
            return "not running"
        if timeline := self._primary_timeline():
            # The server may have begun to shut down while we waited for Patroni.
            return f"primary on timeline {timeline}" if is_up() else "not running"
        if (address := upstream()) is None:
            return "not streaming"
        return f"streaming from {address}" if address else "streaming"

    def answer(self) -> str:
        """Returns the role, trying again if a process exits meanwhile, or "unknown" after three attempts."""
        for _ in range(3):
            try:
                return self._role()
            except (FileNotFoundError, ProcessLookupError):
                time.sleep(0.05)
        return "unknown"


def wait() -> None:
    """Waits until PostgreSQL accepts connections, and exits with an error if that takes too long."""
    deadline = time.monotonic() + WAIT_S
    while time.monotonic() < deadline:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if is_up():
                return
        time.sleep(0.2)
    sys.exit("PostgreSQL is not accepting connections")


if __name__ == "__main__":
    if sys.argv[1:] == ["wait"]:
        wait()
    else:
        poll = Poll()
        for _ in sys.stdin:
            print(poll.answer(), flush=True)
