"""The client of Consul.  It runs on a server's host, and talks to that server, which forwards to the leader.

python3 client.py serve READS    answer "write 7", "read 7", "append 3 7" and "read_all", line by line
python3 client.py poll           for each line of input, print the server's state
python3 client.py settings       print the settings in force
"""

import base64
import contextlib
import http.client
import json
import re
import sys
import time
from functools import cache
from typing import Any

from onethrone import on_host

ALIVE = 1
FIRST_READ_S = 2
"""The timeout for the first request, in seconds.

A request that is forwarded to an isolated leader hangs for 30 s, and no other client would start in the meantime.
"""

server = http.client.HTTPConnection("127.0.0.1", timeout=FIRST_READ_S)


@cache
def headers() -> dict[str, str]:
    """Points `server` at this host's agent, and returns the header with its ACL token, if any. Raises OSError."""
    agent = on_host.find("consul")
    paths = [
        path for flag in ("config-file", "config-dir") for dash in ("-", "--") for path in agent.options(dash + flag)
    ]
    config = "\n".join([*(agent.read_all(path, ".hcl", ".json") for path in paths), *agent.options("-hcl")])
    config = re.sub(r"(?m)^\s*(#|//).*", "", config)
    ports = re.findall(r'\bhttp"?\s*[:=]\s*(-?\d+)', config)
    server.port = int(agent.option("-http-port") or agent.option("--http-port") or ["8500", *ports][-1])
    if server.port not in agent.ports:
        raise on_host.NotRunning(f"Consul is not listening for plain HTTP on port {server.port}")
    server.host = agent.address(server.port)
    tokens = re.findall(r'\b(?:initial_management|master|acl_master_token)"?\s*[:=]\s*"([^"]+)', config)
    token = "".join(tokens[-1:]) or agent.secret("CONSUL_HTTP_TOKEN")
    return {"X-Consul-Token": token} if token else {}


def request(method: str, path: str, data: str = "") -> Any:
    """Sends one request to this server. Returns the decoded response, or None if there is no such key."""
    server.request(method, f"/v1/{path}", data or None, headers())
    response = server.getresponse()
    body = response.read().decode()
    if response.status not in (200, 404):
        raise http.client.HTTPException(body)
    return json.loads(body or "null") if response.status == 200 else None


def rejoin() -> None:
    """Asks this agent to rejoin each member that it does not consider alive.

    After a partition, Consul's gossip reconnects only every 30 s, and until then this server forwards nothing.
    """
    for member in request("GET", "agent/members"):
        if member["Status"] != ALIVE:
            with contextlib.suppress(http.client.HTTPException):  # it may be down
                request("PUT", f"agent/join/{member['Addr']}")


def catch_up() -> None:
    """Writes a marker and waits until this server has it, which means that it has every earlier write."""
    marker = f"kv/markers/{time.time_ns()}"
    request("PUT", marker)
    while not request("GET", f"{marker}?stale"):
        time.sleep(0.05)


def append(reads: str, key: str, value: str) -> list[str]:
    """Appends a value to the list `key` with check-and-set, and returns the words of the reply. Value 0 only reads."""
    try:
        (entry,) = request("GET", f"kv/lists/{key}?{reads}") or [{"Value": "", "ModifyIndex": 0}]
    except (OSError, http.client.HTTPException) as error:
        server.close()
        return ["fail", *str(error).split()]
    values = base64.b64decode(entry["Value"]).decode().split()
    if value == "0":
        return ["ok", *values]
    swapped = request("PUT", f"kv/lists/{key}?cas={entry['ModifyIndex']}", " ".join([*values, value]))
    return ["ok", *values, value] if swapped else ["fail", "another client changed the list first"]


def answer(reads: str, operation: str, value: str = "", *more: str) -> list[str]:
    """Performs one client operation, and returns the words of the reply. `reads` is Consul's consistency mode."""
    if operation == "append":
        return append(reads, value, *more)
    if operation == "write":
        return ["ok"] if request("PUT", f"kv/values/{value}") else ["info", "not acknowledged"]
    if operation == "read":
        return ["ok", value] if request("GET", f"kv/values/{value}?{reads}") else ["ok"]
    rejoin()
    catch_up()
    return ["ok", *(key.removeprefix("values/") for key in request("GET", "kv/values/?keys&stale") or ())]


def serve(reads: str) -> None:
    """Answers each client request on standard input with one line. `reads` is Consul's consistency mode."""
    if reads not in ("consistent", "default", "stale"):  # Consul would ignore it
        sys.exit(f"reads must be consistent, default or stale, not {reads}")
    for line in sys.stdin:
        try:
            print(*answer(reads, *line.split()), flush=True)
        except (OSError, http.client.HTTPException) as error:
            server.close()
            # A write that was sent may commit, even after "leadership lost".
            is_uncertain = line.startswith(("write", "append")) and not isinstance(error, ConnectionRefusedError)
            print("info" if is_uncertain else "fail", *str(error).split(), flush=True)
        if server.timeout:  # later reads may wait for a paused server
            server.close()
            server.timeout = None


def poll() -> None:
    """Prints the server's Raft state as JSON, or an error, for each line of input."""
    server.timeout = None
    for _ in sys.stdin:
        try:
            agent = request("GET", "agent/self")
            stats, member = agent["Stats"], agent["Member"]
            own = f"{member['Addr']}:{member['Tags']['port']}"
            print(json.dumps({"Stats": {key: stats[key] for key in ("raft", "consul")}, "own": own}), flush=True)
        except (OSError, http.client.HTTPException) as error:
            server.close()
            print(type(error).__name__, *str(error).split(), flush=True)


def settings() -> None:
    """Prints the running server's settings, ports and version as JSON."""
    try:
        agent = request("GET", "agent/self")
    except (OSError, http.client.HTTPException) as error:
        sys.exit(f"cannot read Consul's status; it may need a token that is not in its configuration: {error}".strip())
    member, timeout = agent["Member"], re.fullmatch(r"(\d+)s", agent["DebugConfig"]["ConsulRaftElectionTimeout"])
    answer = {
        "settings": {"raft_multiplier": int(timeout[1])} if timeout else {},
        "ports": [int(member["Tags"]["port"]), member["Port"]],
        "client_port": server.port,
        "releases": {"Consul": member["Tags"].get("build", "")},
    }
    try:
        request("GET", "kv/values/0?stale")
    except (OSError, http.client.HTTPException) as error:
        server.close()
        if re.search("(?i)permission denied|acl not found", str(error)):
            answer["no_clients"] = "Consul's KV store needs a token that is not in its configuration"
    print(json.dumps(answer))


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
