"""The client of Nomad.  It runs on a server's host, and talks to that server, which forwards to the leader.

Each value is a namespace.  Variables would do, too, but Nomad 1.3 has none.

python3 client.py serve READS    answer "write 7", "read 7" and "read_all", line by line
python3 client.py step_down      ask this server to hand its leadership to another one
python3 client.py poll           for each line of input, print the server's state
python3 client.py settings       print the settings in force
"""

import http.client
import json
import re
import sys
import time
from functools import cache
from typing import Any

from onethrone import on_host

server = http.client.HTTPConnection("127.0.0.1")


@cache
def headers() -> dict[str, str]:
    """Points `server` at this host's agent, and returns the header with its ACL token, if any. Raises OSError."""
    agent = on_host.find("nomad")
    paths = [*agent.options("-config"), *agent.options("--config")]
    config = re.sub(r"(?m)^\s*(#|//).*", "", "\n".join(agent.read_all(path, ".hcl", ".json") for path in paths))
    server.port = int(["4646", *re.findall(r'\bhttp"?\s*[:=]\s*"?(\d+)(?![\d.])', config)][-1])
    if server.port not in agent.ports:
        raise on_host.NotRunning(f"Nomad is not listening on port {server.port}")
    server.host, token = agent.address(server.port), agent.secret("NOMAD_TOKEN")
    return {"X-Nomad-Token": token} if token else {}


def request(method: str, path: str, body: str = "") -> Any:
    """Sends one request to this server. Returns the decoded response, or None if a GET finds nothing."""
    server.request(method, f"/v1/{path}", body, headers())
    response = server.getresponse()
    text = response.read().decode()
    if response.status == 404 and method == "GET":
        return None
    if response.status != 200:
        raise http.client.HTTPException(text or response.reason)
    return json.loads(text or "null")


def create(name: str) -> None:
    """Creates a namespace with this name, which is how a value is written."""
    request("PUT", "namespace", json.dumps({"Name": name}))


def catch_up() -> None:
    """Writes a marker and waits until this server has it, which means that it has every earlier write."""
    marker = f"marker-{time.time_ns()}"
    create(marker)
    while not request("GET", f"namespace/{marker}?stale"):
        time.sleep(0.05)


def answer(reads: str, operation: str, value: str = "") -> list[str]:
    """Performs one client operation, and returns the words of the reply. `reads` is Nomad's consistency mode."""
    if operation == "write":
        create(f"value-{value}")
        return ["ok"]
    if operation == "read":
        return ["ok", value] if request("GET", f"namespace/value-{value}?{reads}") else ["ok"]
    catch_up()
    return ["ok", *(item["Name"].removeprefix("value-") for item in request("GET", "namespaces?prefix=value-&stale"))]


def serve(reads: str) -> None:
    """Answers each client request on standard input with one line. `reads` is Nomad's consistency mode."""
    if reads not in ("default", "stale"):  # Nomad would ignore it
        sys.exit(f"reads must be default or stale, not {reads}")
    for line in sys.stdin:
        try:
            print(*answer(reads, *line.split()), flush=True)
        except (OSError, http.client.HTTPException) as error:
            server.close()
            # A write that was sent may commit, even after "leadership lost".
            is_uncertain = line.startswith("write") and not isinstance(error, ConnectionRefusedError)
            print("info" if is_uncertain else "fail", *str(error).split(), flush=True)


def address_of(agent: dict[str, Any]) -> str:
    """Returns a server's Raft address as HOST:PORT, given its response to `agent/self`."""
    tags = agent["member"]["Tags"]
    return f"{tags.get('rpc_addr', agent['member']['Addr'])}:{tags['port']}"


def poll() -> None:
    """Prints the server's Raft state as JSON, or an error, for each line of input."""
    for _ in sys.stdin:
        try:
            agent = request("GET", "agent/self")
            stats = {key: agent["stats"][key] for key in ("raft", "nomad")}
            print(json.dumps({"stats": stats, "own": address_of(agent)}), flush=True)
        except (OSError, http.client.HTTPException) as error:
            server.close()
            print(type(error).__name__, *str(error).split(), flush=True)


def settings() -> None:
    """Prints the running server's settings, ports and version as JSON."""
    try:
        agent = request("GET", "agent/self")
    except (OSError, http.client.HTTPException) as error:
        sys.exit(f"cannot read Nomad's status; it may require TLS, or a token in NOMAD_TOKEN: {error}".strip())
    answer = {
        "settings": {"raft_multiplier": agent["config"]["Server"].get("RaftMultiplier") or 1},
        "ports": [int(agent["member"]["Tags"]["port"]), agent["member"]["Port"]],
        "client_port": server.port,
        "releases": {"Nomad": agent["member"]["Tags"].get("build", "")},
    }
    print(json.dumps(answer))


def step_down() -> None:
    """Transfers leadership to another peer if this server is the leader, and prints the response."""
    try:
        own_id = address_of(request("GET", "agent/self"))
        if request("GET", "status/leader?stale") == own_id:  # a follower would forward the request to the leader
            peers = sorted(request("GET", "status/peers?stale"))
            print(request("PUT", f"operator/raft/transfer-leadership?address={peers[peers.index(own_id) - 1]}"))
    except http.client.HTTPException as refusal:
        print(refusal)


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
