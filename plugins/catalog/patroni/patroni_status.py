"""Prints the role of this host's PostgreSQL for each line that it reads.  With `wait`, it exits once that is up.

The titles of PostgreSQL's processes show its role (its manual, "Standard Unix Tools"): only a primary has a
WAL writer, and only a standby has a WAL receiver.  Reading them needs no password and no answer from Patroni, which
may be frozen.  Nor does it need a connection, of which the server may have none left.
"""

from __future__ import annotations

import os
import sys
import time

ESTABLISHED = "01"
WAIT_S = 4.0
"""How long `wait` waits, in seconds. It is less than the time limit of a `ready` command."""


def read(path: str) -> str:
    """Returns the content of a text file. Each poll reads dozens, and text mode would take twice as long."""
    with open(path, "rb", buffering=0) as file:
        return file.readall().decode(errors="replace")


def processes() -> dict[str, str]:
    """Returns the /proc folder of each PostgreSQL process, by its title without the cluster's name."""
    folders = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            title = read(f"/proc/{pid}/cmdline")
        except OSError:
            continue
        if title.startswith("postgres: ") and is_ours(f"/proc/{pid}"):
            folders[title.rpartition(": ")[2].strip("\0 ")] = f"/proc/{pid}"
    return folders


def is_ours(process: str) -> bool:
    """Returns True if the process in this /proc folder belongs to the server under test.

    A host that a run attaches to may have other servers, on other ports. A Kubernetes node has them in other pods.
    """
    if "ONETHRONE_POD" in os.environ:
        try:
            return os.path.samefile(f"{process}/ns/net", "/proc/self/ns/net")
        except OSError:  # it has exited
            return False
    ports = os.environ.get("ONETHRONE_PORTS", "").split()
    return not ports or any(line in ports for line in read(f"{process}/cwd/postmaster.pid").splitlines()[3:4])


def timeline(process: str) -> int:
    """Returns a primary's timeline, which is the highest in its WAL folder. `process` is a /proc folder.

    A promotion starts a WAL segment on a timeline above all that the server knows.
    """
    return max(int(name[:8], 16) for name in os.listdir(f"{process}/cwd/pg_wal") if len(name) == 24)


def peer(process: str) -> str | None:
    """Returns the IPv4 address that a process is connected to, "" for IPv6, or None if it has no TCP connection."""
    sockets = {os.readlink(f"{process}/fd/{number}") for number in os.listdir(f"{process}/fd")}
    for table in filter(os.path.exists, (f"{process}/net/tcp", f"{process}/net/tcp6")):
        for fields in map(str.split, read(table).splitlines()[1:]):
            if f"socket:[{fields[9]}]" in sockets and fields[3] == ESTABLISHED:
                octets = int(fields[2][:8], 16).to_bytes(4, sys.byteorder)
                return "" if table.endswith("6") else ".".join(map(str, octets))
    return None


def role() -> str:
    """Returns the server's role, such as "primary on timeline 3". Raises OSError if a process exits meanwhile."""
    folders = processes()
    checkpointer = next((folder for title, folder in folders.items() if title.startswith("checkpointer")), "")
    if not checkpointer or read(f"{checkpointer}/cwd/postmaster.pid").split()[-1:] not in (["ready"], ["standby"]):
        return "not running"
    if "walwriter" in folders:
        return f"primary on timeline {timeline(checkpointer)}"
    for title, folder in folders.items():
        # Its title says "streaming" only once the primary has written something.
        if title.startswith("walreceiver") and "idle" not in title and (address := peer(folder)) is not None:
            return f"streaming from {address}" if address else "streaming"
    return "not streaming"


def answer() -> str:
    """Returns the server's role, trying again if a process exits meanwhile, or "unknown" after three attempts."""
    for _ in range(3):
        try:
            return role()
        except (FileNotFoundError, ProcessLookupError):
            time.sleep(0.05)
    return "unknown"


def wait() -> None:
    """Waits until PostgreSQL accepts connections, and exits with an error if that takes too long."""
    deadline = time.monotonic() + WAIT_S
    while answer() in ("not running", "unknown"):
        if time.monotonic() > deadline:
            sys.exit("PostgreSQL is not accepting connections")
        time.sleep(0.2)


if __name__ == "__main__":
    if sys.argv[1:] == ["wait"]:
        wait()
    else:
        for _ in sys.stdin:
            print(answer(), flush=True)
