"""Prints each change in the state of one host's Kubernetes API. Standard library only, Python 3.9.

A server serves while its etcd has a leader, `/readyz` answers, and the namespace `default` can be read. That read goes
through etcd's quorum. This program keeps running, because a new Python for each poll would cost more than the API
server.

A new server is silent while it boots, since its first report makes it count as started. One whose etcd finds no
leader cannot finish booting, so after BOOT_S it reports that it does not serve.
"""

from __future__ import annotations

import http.client
import json
import os
import ssl
import time
from typing import Any

PERIOD_S = 0.25
DEADLINE_S = 3.0
BOOT_S = 10.0
PATHS = ("/readyz", "/api/v1/namespaces/default")


def get(server: http.client.HTTPConnection, path: str, headers: dict[str, str]) -> bytes | None:
    """Sends a GET request, and returns the body, or None for an error or any status but 200.

    The connection is reused.
    """
    try:
        server.request("GET", path, headers=headers)
        response = server.getresponse()
        body = response.read()
    except (OSError, http.client.HTTPException):
        server.close()
        return None
    return body if response.status == 200 else None


def raft_status(etcd: http.client.HTTPConnection) -> dict[str, Any]:
    """Returns etcd's Raft status, with `id`, `term` and `lead`.

    It is empty if etcd does not answer or has no leader.
    """
    try:
        status: dict[str, Any] = json.loads(get(etcd, "/debug/vars", {}) or "")["raft.status"]
        return {} if status["lead"] == "0" else status
    except (ValueError, KeyError, TypeError):
        return {}


def describe(raft: dict[str, Any]) -> str:
    """Returns the status text of a server that serves: whether it leads or whom it follows, and in which term."""
    if raft["lead"] == raft["id"]:
        return f"serves, and leads term {raft['term']}"
    return f"serves, and follows {raft['lead']} in term {raft['term']}"


def report(text: str) -> None:
    """Prints one `status:` line for the patterns in `kubernetes.toml`."""
    os.write(1, f"status: {text}\n".encode())  # one write, so that the servers' output cannot split the line


def main() -> None:
    """Polls the local etcd and API server forever, and prints the member's ID and each change of its status."""
    with open("status.json", encoding="utf-8") as file:
        config = json.load(file)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    api = http.client.HTTPSConnection(config["address"], 6443, timeout=DEADLINE_S, context=context)
    etcd = http.client.HTTPConnection("127.0.0.1", 2379, timeout=DEADLINE_S)
    headers = {"Authorization": f"Bearer {config['token']}"}
    started, member, reported = time.monotonic(), None, ""
    while True:
        raft = raft_status(etcd)
        if raft and member is None:
            member = raft["id"]
            report(f"member {member}")
        serves = bool(raft) and all(get(api, path, headers) is not None for path in PATHS)
        state = describe(raft) if serves else "does not serve"
        if state != reported and (serves or reported or (not raft and time.monotonic() > started + BOOT_S)):
            report(state)
            reported = state
        time.sleep(PERIOD_S)


if __name__ == "__main__":
    main()
