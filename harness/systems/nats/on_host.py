"""What a host asks of its NATS server: to make the streams of a run, and to give up the lead.

    python3 -m onethrone.harness.systems.nats.on_host 127.0.0.1:4222 streams 24 3    make S1 to S24, 3 replicas each
    python3 -m onethrone.harness.systems.nats.on_host 127.0.0.1:4222 step-down       of all that this server leads

The controller puts this file on the hosts as it is: it needs the standard library only, and Python 3.9.
"""

from __future__ import annotations

import contextlib
import socket
import sys
import time
from collections.abc import Iterator
from typing import Any

from onethrone.harness.workloads.nats_session import SYSTEM_USER, USER, NatsError, NatsSession, NobodyAnswers

DEADLINE_S = 60.0
"""For all streams."""
ANSWER_S = 3.0
PAUSE_S = 0.2

Address = tuple[str, int]


def make_streams(address: Address, count: int, replicas: int) -> str:
    """Make the streams.  Servers that have just started may refuse, so each request is repeated."""
    session, until = _session(address, USER), time.monotonic() + DEADLINE_S
    for number in range(1, count + 1):
        while problem := _refusal(session, f"S{number}", replicas):
            if time.monotonic() > until:
                raise NatsError(f"S{number} cannot be made: {problem}")
            time.sleep(PAUSE_S)
    return f"{count} streams"


def _refusal(session: NatsSession, name: str, replicas: int) -> str:
    """Why there is no such stream yet; empty where there is."""
    asked = {"name": name, "subjects": [f"{name}.>"], "num_replicas": replicas, "storage": "file"}
    try:
        error = session.ask(f"$JS.API.STREAM.CREATE.{name}", asked, ANSWER_S).get("error")
    except (NobodyAnswers, TimeoutError) as failure:
        return str(failure) or "no answer"
    return str(error.get("description")) if error else ""


def step_down(address: Address) -> str:
    """Ask this server to give up the lead of each stream, and of the cluster, where it has it."""
    system, session = _session(address, SYSTEM_USER), _session(address, USER)
    led = list(_led(system))
    for group in led:
        asked, subject = (session, f"STREAM.LEADER.STEPDOWN.{group}") if group else (system, "META.LEADER.STEPDOWN")
        with contextlib.suppress(NobodyAnswers, TimeoutError):  # it leads that no longer
            asked.ask(f"$JS.API.{subject}", {}, ANSWER_S)
    return f"it led {', '.join(group or 'the cluster' for group in led) or 'nothing'}"


def jetstream_status(system: NatsSession, deadline_s: float) -> dict[str, Any]:
    """The cluster and the streams, as this server sees them itself."""
    subject = f"$SYS.REQ.SERVER.{system.server['server_id']}.JSZ"
    status: dict[str, Any] = system.ask(subject, {"accounts": True, "streams": True, "raft": True}, deadline_s)["data"]
    return status


def _led(system: NatsSession) -> Iterator[str]:
    """The streams that this server leads, as it sees it itself; "" is the cluster."""
    found = jetstream_status(system, ANSWER_S)
    own = system.server["server_name"]
    for account in found.get("account_details", ()):
        for stream in account.get("stream_detail", ()):
            if stream.get("cluster", {}).get("leader") == own:
                yield stream["name"]
    if found.get("meta_cluster", {}).get("leader") == own:
        yield ""


def _session(address: Address, user: str) -> NatsSession:
    return NatsSession(socket.create_connection(address, ANSWER_S), user, ANSWER_S)


def main(words: list[str]) -> int:
    host, _, port = words[0].rpartition(":")
    address = host, int(port)
    try:
        print(step_down(address) if words[1] == "step-down" else make_streams(address, int(words[2]), int(words[3])))
    except (OSError, NatsError, NobodyAnswers, KeyError) as error:
        print(f"{type(error).__name__}: {error}")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
