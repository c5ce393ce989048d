"""Records the messages that NATS leaders send, as a cross-check that does not depend on the logs.

    python3 -m onethrone.plugins.nats.tap 127.0.0.1:4222 tap      runs as long as its server does

A leader signs every message to its followers (`$NRG.AE.<group>`) with its id and its term.  A client of the system
account receives these messages, even those of other servers.  It records each leader of a term once:

    {"group": "S-R3F-a21hSQ05", "term": 7, "leader": "44jzkV9D"}

When all servers have stopped, `second_leaders` looks for terms with two leaders. It finds more than the logs do: a
server may send messages in a term in which it does not log that it leads.

The file also runs on hosts: `listen` and what it uses need the standard library only, and Python 3.9.
"""

from __future__ import annotations

import contextlib
import json
import os
import select
import socket
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from onethrone.plugins.nats.session import SYSTEM_USER, NatsError, NatsSession

FOLDER = "tap"
ENTRIES = "$NRG.AE."
RESPONSE_S, PAUSE_S = 3.0, 0.1
RECORDED_MAX = 100_000
"""Maximum number of terms that one process records."""

Leader = tuple[str, int, str]
"""A group, a term, and the id of its leader."""


def leader_of(subject: str, message: bytes) -> Leader | None:
    """Returns the group, term and leader ID of an append-entries message, or None if the message is too short."""
    if len(message) < 16:
        return None
    leader = message[:8].decode("ascii", "replace")
    return subject[len(ENTRIES) :], int.from_bytes(message[8:16], "little"), leader


def listen(address: tuple[str, int], folder: str) -> None:
    """Appends each new leader to a file in `folder`, until the server (this process's parent) exits."""
    server = os.getppid()
    recorded: set[Leader] = set()
    os.makedirs(folder, exist_ok=True)
    with open(os.path.join(folder, f"{os.getpid()}.jsonl"), "a", encoding="utf-8") as file:
        while os.getppid() == server and len(recorded) < RECORDED_MAX:
            with contextlib.suppress(OSError, NatsError):  # the server is starting or not responding
                session = NatsSession(socket.create_connection(address, RESPONSE_S), SYSTEM_USER, RESPONSE_S)
                for subject, message in session.messages(f"{ENTRIES}*"):
                    leader = leader_of(subject, message)
                    if leader is not None and leader not in recorded:
                        recorded.add(leader)
                        file.write(json.dumps({"group": leader[0], "term": leader[1], "leader": leader[2]}) + "\n")
                        file.flush()
            select.select([], [], [], PAUSE_S)  # a clock fault reaches us too, and would prolong `time.sleep`


def second_leaders(folders: Iterable[Path]) -> Iterator[tuple[str, int, list[str]]]:
    """Yields (group, term, leader IDs) for each term that has several leaders in the records in these folders."""
    leaders: dict[tuple[str, int], set[str]] = {}
    for path in (path for folder in folders for path in sorted(folder.iterdir())):
        for line in path.read_text(encoding="utf-8", errors="replace").splitlines():
            try:
                record = json.loads(line)
                leaders.setdefault((str(record["group"]), int(record["term"])), set()).add(str(record["leader"]))
            except (ValueError, KeyError, TypeError, RecursionError):
                continue  # its process was killed while it wrote
    for (group, term), ids in sorted(leaders.items()):
        if len(ids) > 1:
            yield group, term, sorted(ids)


if __name__ == "__main__":
    host, _, port = sys.argv[1].rpartition(":")
    listen((host, int(port)), sys.argv[2])
