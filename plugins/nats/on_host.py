"""Requests that a host sends to its NATS server: create the streams of a run, and step down.

    python3 -m onethrone.plugins.nats.on_host 127.0.0.1:4222 streams 24 3    create S1 to S24, 3 replicas each
    python3 -m onethrone.plugins.nats.on_host 127.0.0.1:4222 step-down       in every group that it leads

The controller puts this file on the hosts as it is: it needs the standard library only, and Python 3.9.
"""

from __future__ import annotations

import contextlib
import json
import os
import socket
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from onethrone.plugins.nats.session import SYSTEM_USER, USER, NatsError, NatsSession, NoResponders

DEADLINE_S = 60.0
"""The time allowed for creating all streams."""
RESPONSE_S = 3.0
PAUSE_S = 0.2
LOGIN_FILE = "login.json"
"""A file in the run's folder with the login to use. It only exists if the servers do not have Onethrone's users."""

Address = tuple[str, int]


def create_streams(address: Address, count: int, replicas: int) -> str:
    """Creates the streams S1 to S`count`, and returns a summary. Raises NatsError after DEADLINE_S.

    Each request is retried, because servers that have just started may refuse it.
    """
    session, deadline = _session(address, USER), time.monotonic() + DEADLINE_S
    for number in range(1, count + 1):
        while problem := try_create(session, f"S{number}", replicas):
            if time.monotonic() > deadline:
                raise NatsError(f"cannot create the stream S{number}: {problem}")
            time.sleep(PAUSE_S)
    return f"{count} streams"


def try_create(session: NatsSession, name: str, replicas: int) -> str | None:
    """Tries once to create a stream. Returns why that failed, or None if the stream now exists."""
    config = {"name": name, "subjects": [f"{name}.>"], "num_replicas": replicas, "storage": "file"}
    try:
        error = session.request_json(f"$JS.API.STREAM.CREATE.{name}", config, RESPONSE_S).get("error")
    except (NoResponders, TimeoutError) as failure:
        return str(failure) or "no answer"
    return str(error.get("description")) if error else None


def step_down(address: Address) -> str:
    """Asks this server to step down in every group that it leads. Returns a sentence that lists those groups."""
    system, session = _session(address, SYSTEM_USER), _session(address, USER)
    led = list(_led_streams(system))
    for group in led:
        account, subject = (session, f"STREAM.LEADER.STEPDOWN.{group}") if group else (system, "META.LEADER.STEPDOWN")
        with contextlib.suppress(NoResponders, TimeoutError):  # it no longer leads that group
            account.request_json(f"$JS.API.{subject}", {}, RESPONSE_S)
    return f"it led {', '.join(group or 'the cluster' for group in led) or 'nothing'}"


def jetstream_status(system: NatsSession, deadline_s: float) -> dict[str, Any]:
    """Returns this server's own view of the cluster and its streams. `system` must use the system account."""
    subject = f"$SYS.REQ.SERVER.{system.server['server_id']}.JSZ"
    status: dict[str, Any] = system.request_json(
        subject, {"accounts": True, "streams": True, "raft": True}, deadline_s
    )["data"]
    return status


def _led_streams(system: NatsSession) -> Iterator[str]:
    """Yields the streams that this server believes it leads, and then "" if it leads the meta group."""
    status = jetstream_status(system, RESPONSE_S)
    own = system.server["server_name"]
    for account in status.get("account_details", ()):
        for stream in account.get("stream_detail", ()):
            if stream.get("cluster", {}).get("leader") == own:
                yield stream["name"]
    if status.get("meta_cluster", {}).get("leader") == own:
        yield ""


def _session(address: Address, user: str) -> NatsSession:
    """Connects to the server with the login in LOGIN_FILE if that exists, or else as `user`."""
    path = Path(os.environ.get("PYTHONPATH", "").partition(":")[0], LOGIN_FILE)
    login = json.loads(path.read_bytes()) if path.is_file() else user
    return NatsSession(socket.create_connection(address, RESPONSE_S), login, RESPONSE_S)


def main(argv: list[str]) -> int:
    """Runs the command in `argv`, prints its result or error, and returns the exit code."""
    host, _, port = argv[0].rpartition(":")
    address = host, int(port)
    try:
        print(step_down(address) if argv[1] == "step-down" else create_streams(address, int(argv[2]), int(argv[3])))
    except (OSError, NatsError, NoResponders, KeyError) as error:
        print(f"{type(error).__name__}: {error}")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
