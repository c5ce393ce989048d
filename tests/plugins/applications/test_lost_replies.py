"""What a client sees when a server's replies are lost (network/lost_replies.py)."""

from __future__ import annotations

import json
import shlex

import pytest

from tests.support.injectors import Ensemble, ensemble, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.slow]

STEPS = 10
"""The replies in one request, as for a client that connects, starts TLS, logs in and runs a transaction."""

SERVER = """
import contextlib, socket
listener = socket.create_server(("", 7000))
while True:
    with listener.accept()[0] as connection, contextlib.suppress(OSError):
        while request := connection.recv(1):
            connection.sendall(request)
"""

CLIENT = f"""
import json, socket
reset_at = []
for _ in range(30):
    with socket.create_connection(("10.42.0.1", 7000), 20) as connection:
        for step in range({STEPS}):
            connection.sendall(b"x")
            try:
                assert connection.recv(1) == b"x"
            except ConnectionResetError:
                reset_at.append(step)
                break
print(json.dumps(reset_at))
"""


def steps_with_a_reset(hosts: Ensemble, client: str) -> list[int]:
    return list(json.loads(hosts.sh(client, f"python3 -c {shlex.quote(CLIENT)}")))


def test_the_reply_to_every_step_of_a_request_is_lost_and_only_for_the_target() -> None:
    with ensemble(2) as hosts:
        hosts.start("n1", SERVER)
        wait_for(lambda: hosts.sh("n1", "ss -Hltn sport 7000"), "the server listens")
        hosts.ask("n1", "net", fault="f1", links={"10.42.0.2": {"lose_replies": 12}})
        resets = steps_with_a_reset(hosts, "n2")
        assert set(resets) == set(range(STEPS))
        assert steps_with_a_reset(hosts, "n1") == []
        assert hosts.ask("n1", "undo", fault="f1")["packets"] == len(resets)
        assert steps_with_a_reset(hosts, "n2") == []
        assert hosts.table("n1") == ""
