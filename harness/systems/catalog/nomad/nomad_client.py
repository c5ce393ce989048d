"""The client of nomad.toml.  It runs on a server's host, and talks to that server, which forwards to the leader.

Each value is a namespace.  Variables would do, too, but Nomad 1.3 has none.

python3 client.py serve READS    answer "write 7", "read 7" and "read_all", line by line
python3 client.py step_down ID   ask this server to hand its leadership to another one
"""

import http.client
import json
import sys
import time
from typing import Any

server = http.client.HTTPConnection("127.0.0.1", 4646)


def request(method: str, path: str, body: str = "") -> Any:
    """Send one request.  Returns the decoded response, or None if there is no such thing."""
    server.request(method, f"/v1/{path}", body)
    response = server.getresponse()
    text = response.read().decode()
    if response.status == 404 and method == "GET":
        return None
    if response.status != 200:
        raise http.client.HTTPException(text or response.reason)
    return json.loads(text or "null")


def create(name: str) -> None:
    request("PUT", "namespace", json.dumps({"Name": name}))


def catch_up() -> None:
    """Write a marker, and wait until this server has it, and so every earlier write."""
    marker = f"marker-{time.time_ns()}"
    create(marker)
    while not request("GET", f"namespace/{marker}?stale"):
        time.sleep(0.05)


def answer(reads: str, operation: str, value: str = "") -> list[str]:
    if operation == "write":
        create(f"value-{value}")
        return ["ok"]
    if operation == "read":
        return ["ok", value] if request("GET", f"namespace/value-{value}?{reads}") else ["ok"]
    catch_up()
    return ["ok", *(item["Name"].removeprefix("value-") for item in request("GET", "namespaces?prefix=value-&stale"))]


def serve(reads: str) -> None:
    if reads not in ("default", "stale"):  # Nomad would ignore it
        sys.exit(f"reads must be default or stale, not {reads}")
    for line in sys.stdin:
        try:
            print(*answer(reads, *line.split()), flush=True)
        except (OSError, http.client.HTTPException) as error:
            server.close()
            # A write that was sent may commit, even after "leadership lost".
            in_doubt = line.startswith("write") and not isinstance(error, ConnectionRefusedError)
            print("info" if in_doubt else "fail", *str(error).split(), flush=True)


def step_down(own_id: str) -> None:
    try:
        if request("GET", "status/leader?stale") == own_id:  # a follower would forward the request to the leader
            peers = sorted(request("GET", "status/peers?stale"))
            print(request("PUT", f"operator/raft/transfer-leadership?address={peers[peers.index(own_id) - 1]}"))
    except http.client.HTTPException as refusal:
        print(refusal)


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
