"""What NATS servers say to each other as leaders: a witness beside their logs.

    python3 -m onethrone.harness.systems.nats.tap 127.0.0.1:4222 tap      beside each server, for as long as it runs

A leader signs every message to its followers (`$NRG.AE.<group>`) with its id and its term.  A client of the system
account hears these messages, also those of other servers.  It notes each leader of a term once:

    {"group": "S-R3F-a21hSQ05", "term": 7, "leader": "44jzkV9D"}

When all servers have ended, `second_leaders` looks for terms with two.  It finds more than the logs do: a server may
send messages in a term in which it does not say that it leads.

The file also runs on hosts: `listen` and what it uses need the standard library only, and Python 3.9.
"""

from __future__ import annotations

import contextlib
import json
import os
import socket
import sys
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

from onethrone.harness.workloads.nats_session import SYSTEM_USER, NatsError, NatsSession

FOLDER = "tap"
ENTRIES = "$NRG.AE."
ANSWER_S, PAUSE_S = 3.0, 0.1
NOTED_MAX = 100_000
"""Maximum number of terms that one process notes."""

Leader = tuple[str, int, str]
"""A group, a term, and the id of who leads in it."""


def leader_of(subject: str, message: bytes) -> Leader | None:
    """Who sent the message of a leader; None for one that is too short to say so."""
    if len(message) < 16:
        return None
    leader = message[:8].decode("ascii", "replace")
    return subject[len(ENTRIES) :], int.from_bytes(message[8:16], "little"), leader


def listen(address: tuple[str, int], folder: str) -> None:
    """Note the leaders that are heard until the server ends, whose child this process is."""
    server = os.getppid()
    noted: set[Leader] = set()
    os.makedirs(folder, exist_ok=True)
    with open(os.path.join(folder, f"{os.getpid()}.jsonl"), "a", encoding="utf-8") as file:
        while os.getppid() == server and len(noted) < NOTED_MAX:
            with contextlib.suppress(OSError, NatsError):  # it has just started, or does not answer
                session = NatsSession(socket.create_connection(address, ANSWER_S), SYSTEM_USER, ANSWER_S)
                for subject, message in session.messages(f"{ENTRIES}*"):
                    leader = leader_of(subject, message)
                    if leader is not None and leader not in noted:
                        noted.add(leader)
                        file.write(json.dumps({"group": leader[0], "term": leader[1], "leader": leader[2]}) + "\n")
                        file.flush()
            time.sleep(PAUSE_S)


def second_leaders(folders: Iterable[Path]) -> Iterator[tuple[str, int, list[str]]]:
    """The terms with several leaders, by what was noted in all these folders: the group, the term, and their ids."""
    leaders: dict[tuple[str, int], set[str]] = {}
    for path in (path for folder in folders for path in sorted(folder.iterdir())):
        for line in path.read_text(encoding="utf-8", errors="replace").splitlines():
            try:
                heard = json.loads(line)
                leaders.setdefault((str(heard["group"]), int(heard["term"])), set()).add(str(heard["leader"]))
            except (ValueError, KeyError, TypeError, RecursionError):
                continue  # its process was killed while it wrote
    for (group, term), of_term in sorted(leaders.items()):
        if len(of_term) > 1:
            yield group, term, sorted(of_term)


if __name__ == "__main__":
    host, _, port = sys.argv[1].rpartition(":")
    listen((host, int(port)), sys.argv[2])
