"""The client of Vault.  It runs on a server's host, and talks to that server, which forwards to the active one.

Each value is a secret in the cubbyhole of its token, which needs no mount.

python3 client.py serve           answer "write 7", "read 7" and "read_all", line by line
python3 client.py init ADDRESS    initialize this server, and print its key, its root token and its URL
python3 client.py join COUNT      join the first server, and wait until the cluster has that many voters
python3 client.py create_token ADDRESS    create the token for applications, unless they connect to 127.0.0.1
python3 client.py ready, check, unseal, step_down, settings
"""

import contextlib
import http.client
import json
import os
import re
import sys
import time
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from onethrone import on_host

ERRORS = (OSError, ValueError, http.client.HTTPException)
BAD_INPUT = 254
"""The exit code with which `init` rejects the settings."""
APPLICATION_TOKEN = "onethrone-application"
"""The token in the system file's `url`. The root token is random, so it is not known when a run is planned."""
UNSEAL_S = 20.0
"""How long a server may take to unseal before it gets its key again."""


class VaultServer(NamedTuple):
    """This host's Vault process, with the text of its configuration and its API port."""

    process: on_host.Process
    config: str
    port: int
    has_tls: bool


@cache
def server() -> VaultServer:
    """Returns this host's server. Raises OSError if it is not listening yet."""
    process = on_host.find("vault", "bao")
    paths = [*process.options("-config"), *process.options("--config")]
    config = re.sub(r"(?m)^\s*(#|//).*", "", "\n".join(process.read_all(path, ".hcl", ".json") for path in paths))
    ports = [*map(int, re.findall(r'\baddress"?\s*[:=]\s*"[^"]*:(\d+)"', config)), 8200]
    if (port := next((port for port in ports if port in process.ports), None)) is None:
        raise on_host.NotRunning("Vault is not listening yet")
    is_plain = "-dev" in process.argv or re.search(r'(?i)tls_disable"?\s*[:=]\s*"?(1|t)', config)
    return VaultServer(process, config, port, not is_plain)


def secrets() -> dict[str, str]:
    """Returns the key, token and URL that `init` printed, or else only the token from the server's environment."""
    return dict(json.loads(on_host.init_output() or "{}")) or {"token": server().process.secret("VAULT_TOKEN")}


def request(method: str, path: str, body: object = None) -> Any:
    """Sends one request to this server. Returns the decoded response, or None if there is no such secret."""
    process, _, port, has_tls = server()
    if has_tls:
        import ssl

        context = ssl._create_unverified_context()  # we have found the process that listens there
        connection: Any = http.client.HTTPSConnection(process.address(port), port, context=context)
    else:
        connection = http.client.HTTPConnection(process.address(port), port)
    with contextlib.closing(connection):
        connection.request(method, f"/v1/{path}", body and json.dumps(body), {"X-Vault-Token": secrets()["token"]})
        response = connection.getresponse()
        answer = json.loads(response.read() or "{}")
    if response.status == 404 and answer == {"errors": []}:
        return None
    if response.status not in (200, 204):
        raise http.client.HTTPException(response.status, *answer.get("errors", ()))
    return answer


def answer(operation: str, value: str = "") -> list[str]:
    """Performs one client operation, and returns the values that it read."""
    if operation == "write":
        request("PUT", f"cubbyhole/onethrone/{value}", {"value": value})
        return []
    if operation == "read":
        return [value] if request("GET", f"cubbyhole/onethrone/{value}") else []
    return list((request("LIST", "cubbyhole/onethrone/") or {"data": {"keys": []}})["data"]["keys"])


def serve() -> None:
    """Answers each client request on standard input with one line."""
    for line in sys.stdin:
        try:
            print("ok", *answer(*line.split()), flush=True)
        except ERRORS as error:
            is_uncertain = line.startswith("write") and not isinstance(error, ConnectionRefusedError)
            print("info" if is_uncertain else "fail", *str(error).split(), flush=True)


def ready() -> None:
    """Raises an error unless the server answers requests, even if it is sealed."""
    request("GET", "sys/seal-status")


def check() -> None:
    """Exits with BAD_INPUT if the server ignores a part of the user's `config`, at most with a warning."""
    ready()
    time.sleep(0.5)  # the server holds its log back until just after it has begun to listen
    log = Path(os.environ["ONETHRONE_RUN"], "server.log").read_text(errors="replace")
    problems = re.findall(r"unknown or unsupported field \S+ found in configuration(?= at \S*extra\.hcl)", log)
    config = re.sub(r"(?m)(^|\s)(#|//).*", "", Path("extra.hcl").read_text(errors="replace"))
    if re.search(r'\b(storage|backend)\s+"\w+"\s*\{\s*[^\s}]', config):
        problems.append("Onethrone sets the block `storage` itself; remove it")
    if problems:
        print(f"config: {'; '.join(dict.fromkeys(problems))}")
        sys.exit(BAD_INPUT)


def init(address: str) -> None:
    """Initializes this server with a single key, and prints the key, the root token and the server's URL as JSON."""
    kind = "recovery" if request("GET", "sys/seal-status")["recovery_seal"] else "secret"
    keys = request("PUT", "sys/init", {f"{kind}_shares": 1, f"{kind}_threshold": 1})
    scheme = "https" if server().has_tls else "http"
    url = f"{scheme}://{address}:{server().port}"
    print(json.dumps({"key": "".join(keys["keys"] or ()), "token": keys["root_token"], "url": url}))


def unseal() -> None:
    """Unseals this server, and exits with an error if it is still sealed after `UNSEAL_S`.

    A joining server accepts the key at once, but unseals about a second later. It must not get the key again in that
    time. Vault 2.0.1 then unseals twice, and from then on stays active when it loses its Raft leadership.
    """
    status = request("GET", "sys/seal-status")
    if status["sealed"] and not status["recovery_seal"]:
        request("PUT", "sys/unseal", {"key": secrets()["key"]})
    deadline = time.monotonic() + UNSEAL_S
    while request("GET", "sys/seal-status")["sealed"]:
        if time.monotonic() > deadline:
            sys.exit("Vault is still sealed")
        time.sleep(0.1)


def join(count: str) -> None:
    """Joins the first server's cluster. Exits with an error until the cluster has `count` voters.

    Meanwhile, `after_start` unseals the server. A second key from here could unseal it twice (see `unseal`).
    With `retry_join`, the server joins by itself. A new server becomes a voter once autopilot considers it stable.
    """
    if not request("GET", "sys/seal-status")["initialized"] and "retry_join" not in server().config:
        request("PUT", "sys/storage/raft/join", {"leader_api_addr": secrets()["url"]})
    request("PUT", "sys/storage/raft/autopilot/configuration", {"server_stabilization_time": "1s"})
    servers = request("GET", "sys/storage/raft/configuration")["data"]["config"]["servers"]
    if sum(one["voter"] for one in servers) < int(count):
        sys.exit("this server is not a voter yet")


def create_token(listen_address: str) -> None:
    """Creates APPLICATION_TOKEN unless it exists. Anybody could guess it, so a run without remote clients has none."""
    if listen_address == "127.0.0.1":
        return
    try:
        request("POST", "auth/token/create", {"id": APPLICATION_TOKEN, "policies": ["root"]})
    except http.client.HTTPException as error:
        if "duplicate ID" not in str(error):
            raise


def step_down() -> None:
    """Asks this server to step down, if it is the active one."""
    if request("GET", "sys/leader").get("is_self"):  # a standby would forward the request
        request("PUT", "sys/step-down")


def settings() -> None:
    """Prints the running server's settings, ports and version as JSON."""
    status, (process, config, port, _) = request("GET", "sys/seal-status"), server()
    if status["storage_type"] != "raft":
        print(json.dumps({"votes": False}))
        return
    multiplier = re.search(r'performance_multiplier"?\s*[:=]\s*"?([1-9]\d*)', config)
    peer_ports = re.findall(r'cluster_addr(?:ess)?"?\s*[:=]\s*"[^"]*:(\d+)"', config)
    peer_ports += re.findall(r":(\d+)$", process.env.get("VAULT_CLUSTER_ADDR", ""))
    answer = {
        "settings": {"raft_multiplier": int(multiplier[1]) if multiplier else 5, "own_login": False},
        "ports": [port, int([port + 1, *peer_ports][-1])],
        "client_port": port,
        "releases": {"Vault": status.get("version", "")},
        "unformed": not status["initialized"],
    }
    if status["initialized"] and not secrets()["token"]:
        answer["no_clients"] = "Vault was not initialized by Onethrone, and its servers have no VAULT_TOKEN"
    if status["initialized"] and not status["recovery_seal"]:
        answer["no_restart"] = (
            "Vault would stay sealed after a restart, because Onethrone does not have its unseal keys"
        )
    print(json.dumps(answer))


if __name__ == "__main__":
    try:
        globals()[sys.argv[1]](*sys.argv[2:])
    except ERRORS as error:
        sys.exit(" ".join(str(error).split()))
