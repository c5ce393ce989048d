"""What peers see of a server's connections when it is killed, and when its host dies (network/connections.py)."""

from __future__ import annotations

import contextlib
import json
import os
import shlex
from collections.abc import Iterator

import pytest

from tests.support.injectors import DEADLINE_S, DIRECTORY, Ensemble, ensemble, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.slow]

DATA = f"{os.path.dirname(DIRECTORY)}/crash-data"
CONNECTIONS = ("inbound", "unsent data", "outbound")

SERVER = f"""
import contextlib, os, signal, socket
listener = socket.socket(socket.AF_INET6)  # both families, and no SO_REUSEADDR
listener.bind(("::", int(open("{DATA}/port").read())))
listener.listen()
open("{DATA}/listening", "w").write(str(os.getpid()))
inbound, unsent = listener.accept()[0], listener.accept()[0]
unsent.setblocking(False)
with contextlib.suppress(BlockingIOError):
    while True:
        unsent.send(bytes(1 << 16))
outbound = socket.create_connection(("10.42.0.2", listener.getsockname()[1]))
signal.pause()
"""

PEER = """
import json, select, socket, sys
port = int(sys.argv[1])
listener = socket.create_server(("", port))
connections = [socket.create_connection(("10.42.0.1", port)) for _ in range(2)] + [listener.accept()[0]]
def hear(connection, timeout_s):
    poll = select.poll()  # a read could open the receive window, and TCP would send a packet to say so
    poll.register(connection, select.POLLRDHUP)
    for _, events in poll.poll(1000 * timeout_s):
        return "reset" if events & select.POLLERR else "closed"
    return "nothing"
print("connected", flush=True)
for line in sys.stdin:
    action, timeout_s = line.split()
    heard = []
    for connection in connections:
        if action == "send":
            connection.send(b"x")
        while action == "read" and connection.recv(1 << 20):
            pass
        heard.append(hear(connection, float(timeout_s)))
    print(json.dumps(heard), flush=True)
"""


@pytest.fixture(scope="module")
def two() -> Iterator[Ensemble]:
    with ensemble(2) as hosts:
        yield hosts


class Peer:
    """A program on n2 that has the three `CONNECTIONS` with the server on n1."""

    def __init__(self, hosts: Ensemble, port: int) -> None:
        wait_for(lambda: hosts.sh("n1", f"cat {DATA}/listening || true"), "the server listens")
        self._process = hosts.remotes["n2"].spawn(["python3", "-c", PEER, str(port)])
        assert self._process.read_line(DEADLINE_S) == b"connected"

    def hears(self, action: str, within_s: float = 10) -> dict[str, str]:
        """How each connection ends if the peer does "wait", "read" or "send": "closed", "reset", or "nothing"."""
        self._process.send_line(f"{action} {within_s}".encode())
        return dict(zip(CONNECTIONS, json.loads(self._process.read_line(2 * DEADLINE_S) or b""), strict=True))

    def close(self) -> None:
        self._process.close()


def peer_window_is_full(hosts: Ensemble, port: int) -> bool:
    """Whether the peer has acknowledged all that it can receive, so that the server only sends zero window probes."""
    sockets = hosts.sh("n1", f"ss -Htnoi state established sport = :{port}")
    return "timer:(persist" in sockets and "backoff:" in sockets


@contextlib.contextmanager
def connected(hosts: Ensemble, port: int, attached: bool = False) -> Iterator[Peer]:
    hosts.sh("n1", f"rm -rf {DATA}; mkdir {DATA}; echo {port} > {DATA}/port")
    if attached:
        start = f"setsid python3 -c {shlex.quote(SERVER)} >/dev/null 2>&1 </dev/null &"
        hosts.sh("n1", start)
        pid = wait_for(lambda: hosts.sh("n1", f"cat {DATA}/listening || true"), "the server listens")
        program = hosts.sh("n1", f"readlink /proc/{pid}/exe")
        definition = {"find": ["cat", f"{DATA}/listening"], "start": ["sh", "-c", start], "program": program}
        hosts.ask("n1", "attach", server=definition)
    else:
        hosts.start("n1", SERVER, syncs={"wrap_at": 0, "snapshots": True}, data={"path": os.path.basename(DATA)})
    with contextlib.closing(Peer(hosts, port)) as peer:
        # TCP delays an ACK by 40 ms, and our faults can be shorter. A rebooted host rightly answers it with a reset.
        wait_for(lambda: peer_window_is_full(hosts, port), "the peer has nothing left to acknowledge")
        yield peer
    hosts.ask("n1", "stop", how="kill")


def test_the_kernel_of_a_killed_server_closes_its_connections(two: Ensemble) -> None:
    with connected(two, 7000) as peer:
        two.ask("n1", "kill", fault="f1")
        assert peer.hears("read") == dict.fromkeys(CONNECTIONS, "closed")
        assert "connections_dropped" not in two.ask("n1", "undo", fault="f1")


@pytest.mark.parametrize(
    ("port", "do", "attached"),
    [
        pytest.param(7001, "kill", False, id="host-kill"),
        pytest.param(7002, "power-off", False, id="power-cut"),
        # Last, because an attached server outlives its test.
        pytest.param(7003, "kill", True, id="attached", marks=pytest.mark.needs_plugins),
    ],
)
def test_peers_of_a_dead_host_hear_nothing_until_they_send(two: Ensemble, port: int, do: str, attached: bool) -> None:
    bystander = "import socket, sys; c = socket.create_connection(('10.42.0.2', 7100)); sys.stdin.read()"
    other_end = "import socket, sys; s = socket.create_server(('', 7100)); print(flush=True); sys.stdin.read()"
    with connected(two, port, attached) as peer, contextlib.ExitStack() as stack:
        listener = stack.enter_context(contextlib.closing(two.remotes["n2"].spawn(["python3", "-c", other_end])))
        listener.read_line(DEADLINE_S)
        stack.enter_context(contextlib.closing(two.remotes["n1"].spawn(["python3", "-c", bystander])))
        wait_for(lambda: two.sh("n1", "ss -Htn state established dport = :7100"), "another program has connected")

        two.ask("n1", do, fault="f1", isolate=True)
        evidence = two.ask("n1", "undo", fault="f1")

        assert peer.hears("wait", within_s=0.4) == dict.fromkeys(CONNECTIONS, "nothing")
        assert two.sh("n1", f"ss -Htn state connected sport = :{port} or dport = :{port}") == ""
        wait_for(lambda: two.sh("n1", f"ss -Htln sport = :{port}"), "the server has its port again")
        assert peer.hears("send") == dict.fromkeys(CONNECTIONS, "reset")
        assert (evidence["connections_dropped"], evidence.get("connections_left")) == (3, None)
        assert two.sh("n1", "ss -Htn state established dport = :7100"), "other programs keep their connections"
