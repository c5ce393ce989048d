"""The clients and the poll of Redis and Valkey.  It needs redis-py, and runs on a server's host.

    python3 redis_client.py serve     a driver (docs/system-files.md); with ONETHRONE_VIA, the extra client
    python3 redis_client.py poll      prints the server's role for each line that it reads
    python3 redis_client.py failover  asks a Sentinel to replace this primary

All values are members of one set.  Redis overwrites its command line, and does not tell its configuration before a
login.  So we try each password that the server's container, variables and files hold, until one may do what we need.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any

import redis

from onethrone import on_host

KEY = "onethrone"
HELLO = "__sentinel__:hello"
"""The channel on which each Sentinel announces itself to every server that it watches, every 2 s."""
HELLO_S = 3.0
"""Seconds in which every Sentinel announces itself."""
ASK_S = 0.5
"""Seconds that an application gives a Sentinel to answer."""
INFO = ("INFO", "replication")
MAY_WRITE = ("SREM", KEY, 0)
"""A command that tests for permission to write. It changes nothing, because nobody writes the value 0."""
ERRORS = (redis.RedisError, OSError)

_PROGRAMS = ("redis-server", "redis-sentinel", "valkey-server", "valkey-sentinel")
_FOLDERS = (".", "/data", "/tmp", "/conf", "/etc/{}", "/usr/local/etc/{}", "/opt/bitnami/{}/etc")
_VALUE = r"""[ \t]+(?:"([^"\n]+)"|'([^'\n]+)'|([^\s"']+))"""
_PASSWORD = re.compile(rf"(?:requirepass|masterauth|primaryauth|sentinel-pass|auth-pass[ \t]+\S+){_VALUE}")
_USER = re.compile(rf"(?:\buser|masteruser|primaryuser|auth-user[ \t]+\S+){_VALUE}")
_ACL_PASSWORD = re.compile(r"""[\s"']>([^\s"']+)""")
_FILE = re.compile(r"[\w./-]+\.(?:conf|acl|sh)\b")
_DENIED = (redis.AuthenticationError, redis.exceptions.NoPermissionError)


def processes(*, sentinels: bool) -> list[on_host.Process]:
    """Returns this host's listening Sentinel processes, or its listening data servers."""
    with_sidecars = sentinels and "ONETHRONE_POD" in os.environ
    listening = [one for one in on_host.find_all(*_PROGRAMS, anywhere=with_sidecars) if one.ports]
    pattern = r"^\S*-sentinel |\[sentinel\]| --sentinel\b"
    return [one for one in listening if bool(re.search(pattern, " ".join(one.argv))) == sentinels]


def server() -> on_host.Process:
    """Returns this host's data server. Raises NotRunning."""
    for process in processes(sentinels=False):
        return process
    raise on_host.NotRunning("the server is not running")


def _configuration(process: on_host.Process) -> str:
    """Returns all text that may have configured the process: its command, environment, config files and scripts."""
    texts = [" ".join(process.command), *process.env.values()]
    for product in ("redis", "valkey", "redis-sentinel", "valkey-sentinel"):
        texts += [process.read_all(folder.format(product), ".conf", ".acl") for folder in _FOLDERS]
    for _ in range(2):  # a script may name a file, which names that of the users
        texts += [process.read(path) for path in sorted(set(_FILE.findall("\n".join(texts))))]
    return "\n".join(dict.fromkeys(texts))


def _logins(process: on_host.Process) -> Iterator[tuple[str | None, str | None]]:
    """Yields each pair of user and password that may work for this process, starting with no login at all."""
    yield None, None
    text, secrets = _configuration(process), process.path("/run/secrets")
    variables = [name for name in process.env if re.search("PASS|AUTH|SECRET", name.upper())]
    passwords = [*map("".join, _PASSWORD.findall(text)), *_ACL_PASSWORD.findall(text)]
    passwords += [process.secret(name.removesuffix("_FILE")) for name in variables]
    passwords += [process.read(f"/run/secrets/{name}").strip() for name in next(os.walk(secrets), ("", [], []))[2]]
    users = [*map("".join, _USER.findall(text)), *(value for name, value in process.env.items() if "USER" in name)]
    for user in dict.fromkeys([None, *users]):
        yield from ((user, password) for password in dict.fromkeys(passwords) if password)


def call(connection: Any, *command: object) -> Any:
    """Sends a command once, without retries, and returns the response."""
    connection.send_command(*command)
    return connection.read_response()


def log_in(
    process: on_host.Process, host: str, port: int, probe: tuple[object, ...], timeout_s: float | None = None
) -> Any:
    """Returns a connection to HOST:PORT that may send the command `probe`, trying each login that `process` has.

    Raises one of ERRORS.
    """
    for user, password in _logins(process):
        options = {"username": user, "password": password, "lib_name": None, "lib_version": None}
        connection = redis.Connection(host, port, socket_timeout=timeout_s, decode_responses=True, **options)
        try:
            connection.connect()
            call(connection, *probe)
        except _DENIED:
            connection.disconnect()
            continue
        except redis.ResponseError:  # such as READONLY, which comes after the check of the login
            pass
        return connection
    raise redis.AuthenticationError("none of the passwords in the server's environment and files was accepted")


def connect(process: on_host.Process, probe: tuple[object, ...], timeout_s: float | None = None) -> Any:
    """Returns a connection to the process itself, like `log_in`. It tries each port, because one may be for TLS."""
    for port in process.ports[:-1]:
        with contextlib.suppress(*ERRORS):
            return log_in(process, process.address(port), port, probe, timeout_s)
    return log_in(process, process.address(process.ports[-1]), process.ports[-1], probe, timeout_s)


def info(connection: Any, section: str) -> dict[str, str]:
    """Returns the fields in one section of INFO."""
    return dict(line.split(":", 1) for line in call(connection, "INFO", section).splitlines() if ":" in line)


def config_get(connection: Any, *patterns: str) -> dict[str, str]:
    """Returns the settings that match the patterns. Names from before Redis 5 get "replica" in place of "slave"."""
    words = [word for pattern in patterns for word in call(connection, "CONFIG", "GET", pattern)]
    return {key.replace("slave", "replica"): words[2 * index + 1] for index, key in enumerate(words[::2])}


class Sentinels:
    """The Sentinels that have announced themselves to this host's server."""

    def __init__(self) -> None:
        self.heard = threading.Event()
        self._known: dict[str, tuple[str, int, str]] = {}
        """By the id of each, its address, its port, and its name for the primary."""
        threading.Thread(target=self._listen, daemon=True).start()

    def _listen(self) -> None:
        """Records the Sentinels that announce themselves on the server's hello channel. Runs forever, in a thread."""
        while True:
            with contextlib.suppress(*ERRORS, ValueError):
                connection = connect(server(), ("SUBSCRIBE", HELLO))
                while True:
                    host, port, identity, _, name = connection.read_response()[2].split(",")[:5]
                    self._known = {**self._known, identity: (host, int(port), name)}
                    self.heard.set()
            time.sleep(ASK_S)

    def addresses(self) -> list[str]:
        """Returns the address or DNS name that each Sentinel has announced."""
        return [host for host, _, _ in self._known.values()]

    def ask(self, question: str, timeout_s: float = ASK_S) -> Iterator[Any]:
        """Sends `SENTINEL question PRIMARY` to each Sentinel, and yields the answers.

        A Sentinel that does not answer is asked last from then on.
        """
        for identity, (host, port, name) in self._known.items():
            try:
                command = ("SENTINEL", question, name)
                yield call(log_in(server(), host, port, command, timeout_s), *command)
            except ERRORS:
                others = {key: value for key, value in self._known.items() if key != identity}
                self._known = {**others, identity: (host, port, name)}

    def connect_to_any(self) -> tuple[Any, str]:
        """Returns a connection to the first Sentinel that accepts a login, and its name for the primary.

        Raises one of ERRORS.
        """
        problem = "no Sentinel announces itself to the primary"
        deadline = time.monotonic() + HELLO_S
        tried: set[tuple[str, int, str]] = set()
        while time.monotonic() < deadline:
            for host, port, name in set(self._known.values()) - tried:
                tried.add((host, port, name))
                try:
                    return log_in(server(), host, port, ("SENTINEL", "master", name), HELLO_S), name
                except ERRORS as error:
                    problem = f"cannot log in to a Sentinel: {error}"
            time.sleep(0.05)
        raise ConnectionError(problem)


class Driver:
    """A client that keeps its connection until that fails or leads to a replica, as an application would.

    `via` is "Sentinel", a proxy's HOST:PORT, or "" for this host's server.
    """

    def __init__(self, via: str) -> None:
        self._via = via
        self._connection: Any = None
        self._sentinels = Sentinels() if via == "Sentinel" else None
        if self._sentinels:
            # After one start that was quick by luck, Onethrone would no longer wait for this driver to be ready.
            time.sleep(ASK_S)
            self._sentinels.heard.wait()

    def _connect(self) -> Any:
        """Connects to this host's server, to the proxy, or to the primary that a Sentinel names."""
        if not self._via:
            return connect(server(), MAY_WRITE)
        addresses = self._sentinels.ask("get-master-addr-by-name") if self._sentinels else [self._via.split(":")]
        for host, port in filter(None, addresses):
            return log_in(server(), host, int(port), MAY_WRITE)
        raise ConnectionError("no Sentinel answers")

    def _prepare(self, *, to_write: bool) -> None:
        """Reconnects if the connection is dead, so that a request is not sent in vain.

        With `to_write`, it raises an error if the server is a replica, because a replica may be configured to accept
        writes.
        """
        if self._connection is not None:
            try:
                call(self._connection, "PING")
            except ERRORS:
                self._connection = None
        self._connection = self._connection or self._connect()
        with contextlib.suppress(*_DENIED):
            if to_write and info(self._connection, "replication")["role"] != "master":
                self._connection = None if self._via else self._connection
                raise redis.ReadOnlyError("the server is a replica")

    def answer(self, operation: str, value: str = "") -> str:
        """Performs one client operation, and returns the reply line."""
        is_sent = False
        try:
            self._prepare(to_write=operation == "write")
            if operation == "read_all":
                return " ".join(["ok", *call(self._connection, "SMEMBERS", KEY)])
            if operation == "read":
                return f"ok {value}" if call(self._connection, "SISMEMBER", KEY, value) else "ok"
            is_sent = True
            call(self._connection, "SADD", KEY, value)
        except ERRORS as error:
            is_refused = isinstance(error, (redis.ResponseError, redis.BusyLoadingError))
            self._connection = None if self._via else self._connection
            return f"{'info' if is_sent and not is_refused else 'fail'} {' '.join(str(error).split())}"
        return "ok"


def role(connection: Any) -> str:
    """Returns the server's role as the line that a poll prints, such as "primary REPLICATION_ID"."""
    state = info(connection, "replication")
    if state["role"] == "master":
        if info(connection, "persistence")["loading"] == "1":
            return "loading"
        return f"primary {state.get('master_replid') or info(connection, 'server')['run_id']}"
    if state["master_link_status"] == "up":
        return f"replica of {state.get('master_replid') or state['master_host']}"  # Redis 3 has no replication id
    return f"no primary: the link to {state['master_host']} is down"


def poll() -> None:
    """Prints the server's role for each line of input.

    Each poll tries twice, because a Sentinel closes all connections to a server when it changes the server's role.
    """
    connection = None
    for _ in sys.stdin:
        for _ in range(2):
            try:
                connection = connection or connect(server(), INFO)
                answer = role(connection)
                break
            except ERRORS as error:
                connection, answer = None, f"error: {' '.join(str(error).split())}"
        print(answer, flush=True)


def serve() -> None:
    """Answers each client request on standard input with one line."""
    driver = Driver(os.environ.get("ONETHRONE_VIA", ""))
    for line in sys.stdin:
        print(driver.answer(*line.split()), flush=True)


def failover() -> None:
    """Sends `SENTINEL FAILOVER` if this server is the primary, and prints the outcome (docs/system-files.md).

    It is sent once, to one Sentinel. That needs no votes, so a second Sentinel could promote a second replica.
    """
    try:
        sentinel, name = Sentinels().connect_to_any()
        if info(connect(server(), INFO, HELLO_S), "replication")["role"] != "master":
            print("this server is not the primary")
            return
        print("accepted:", call(sentinel, "SENTINEL", "FAILOVER", name))
    except ERRORS as error:
        # Other errors are about our login, or about an earlier failover that is still in progress (INPROG).
        print(f"refused: {error}" if str(error).startswith("NOGOOD") else error)


if __name__ == "__main__":
    {"poll": poll, "serve": serve, "failover": failover}[sys.argv[1]]()
