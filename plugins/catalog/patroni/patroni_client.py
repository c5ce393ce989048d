"""The client of PostgreSQL with Patroni.  It runs on a server's host, and logs in as that host's Patroni does.

python3 client.py serve            answer "write 7", "read 7" and "read_all", line by line
python3 client.py switchover       ask this Patroni to hand over to a replica
python3 client.py advisory_locks   print how many advisory locks are held, ten times a second
"""

from __future__ import annotations

import contextlib
import functools
import http.client
import itertools
import json
import os
import re
import socket
import ssl
import sys
from base64 import b64encode
from typing import Any

import psycopg2
import yaml
from psycopg2 import errorcodes

from onethrone import on_host

PATRONI = ("patroni", "patroni.py")
TABLE = "onethrone_values"
REFUSALS = (errorcodes.READ_ONLY_SQL_TRANSACTION, errorcodes.UNDEFINED_TABLE)
"""The errors that come before a write has changed anything."""
ABANDONED = """SELECT pg_cancel_backend(pid) FROM pg_stat_activity
    WHERE application_name = 'onethrone' AND wait_event = 'SyncRep' AND query_start < now() - interval '10 s'"""
"""Cancels our old commits that still wait for a standby after their client has gone. They would use up connections."""
ADVISORY_LOCKS = "SELECT (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND granted) FROM pg_sleep(0.1)"
LOCK_SAMPLES = 20
REST_API_S = 3.0
"""Seconds to wait for Patroni's answer. It may itself wait 2 s for a candidate before it refuses a switchover."""
API_ERRORS = (OSError, ValueError, http.client.HTTPException)
PRECONDITION_FAILED = 412
LAG_MAX_BYTES = 1 << 20
"""Patroni's default for `maximum_lag_on_failover`."""
VARIABLES = {
    "SUPERUSER_USERNAME": "postgresql.authentication.superuser.username",
    "SUPERUSER_PASSWORD": "postgresql.authentication.superuser.password",
    "RESTAPI_USERNAME": "restapi.authentication.username",
    "RESTAPI_PASSWORD": "restapi.authentication.password",
}
"""Maps the PATRONI_* variables whose configuration key cannot be derived from their name to that key."""


class Patroni:
    """This host's Patroni, and its local configuration.  Raises `on_host.NotRunning`.

    The configuration has what the REST API does not tell, such as the logins and the address of the DCS.
    """

    def __init__(self) -> None:
        self.values: dict[str, Any] = {}
        for process in on_host.find_all(*PATRONI, "python3", "python"):
            words = [os.path.basename(word) for word in process.argv]
            if start := next((index + 1 for index, word in enumerate(words) if word in PATRONI), 0):
                self.process = process
                self._load(next((word for word in process.argv[start:] if not word.startswith("-")), ""))
                return
        raise on_host.NotRunning("Patroni is not running")

    def _load(self, path: str) -> None:
        """Loads Patroni's configuration from a file or folder into `values`. PATRONI_* variables override it.

        Without a file, PATRONI_CONFIGURATION is used if it is set, and the other variables are then ignored.
        """
        process, paths = self.process, [path]
        if path and os.path.isdir(process.path(path)):
            names = sorted(os.listdir(process.path(path)))
            paths = [f"{path}/{name}" for name in names if name.endswith((".yml", ".yaml"))]
        texts = list(filter(None, map(process.read, paths)))
        inline = "" if texts else process.env.get("PATRONI_CONFIGURATION", "")
        for text in texts or [inline]:
            self.values |= flat(yaml.load(text, getattr(yaml, "CSafeLoader", yaml.SafeLoader)) or {})
        for variable, value in process.env.items():
            if not inline and value and (name := variable.removeprefix("PATRONI_")) != variable:
                self.values[VARIABLES.get(name, name.lower().replace("_", ".", 1))] = value

    def port(self, section: str, default: int) -> int:
        """Returns the port in the `listen` key of this configuration section, or `default`."""
        match = re.search(r":(\d+)$", str(self.values.get(f"{section}.listen", "")))
        return int(match[1]) if match else default


def flat(table: dict[str, Any], prefix: str = "") -> dict[str, Any]:
    """Flattens nested tables into one dict with dotted keys, such as `tags.nofailover`."""
    values: dict[str, Any] = {}
    for key, value in table.items():
        values |= flat(value, f"{prefix}{key}.") if isinstance(value, dict) else {f"{prefix}{key}": value}
    return values


@functools.cache
def patroni() -> Patroni:
    """Returns this host's Patroni, which is looked up only once."""
    return Patroni()


def connect(via: str = "", **options: int) -> Any:
    """Opens an autocommit session with this host's PostgreSQL, or through the proxy `via` (HOST:PORT).

    It also cancels our abandoned commits. Raises OSError and `psycopg2.Error`.
    """
    values = patroni().values
    login = {
        "user": values.get("postgresql.authentication.superuser.username", "postgres"),
        "password": values.get("postgresql.authentication.superuser.password"),
        "dbname": values.get("postgresql.database", "postgres"),
        "application_name": "onethrone",
        "gssencmode": "disable",
        **options,
    }
    host, _, port = via.rpartition(":")
    session = psycopg2.connect(host=host, port=port, **login) if via else connect_locally(login)
    session.autocommit = True
    session.cursor().execute(f"SET client_min_messages = warning; {ABANDONED}")
    return session


def connect_locally(login: dict[str, Any]) -> Any:
    """Connects to this host's PostgreSQL over TCP, or over its Unix socket if the login is rejected.

    pg_hba.conf may allow the superuser only on the socket.
    """
    server, port = on_host.find("postgres", "postmaster"), patroni().port("postgresql", 5432)
    try:
        return psycopg2.connect(host=server.address(port), port=port, **login)
    except psycopg2.OperationalError as error:
        folder = "".join(server.read("postmaster.pid").splitlines()[4:5])
        if not folder or not re.search("pg_hba|authentication|password|certificate", str(error)):
            raise
    own, descriptor = os.geteuid(), os.open(server.path(folder), os.O_PATH)
    try:
        os.seteuid(os.stat(f"/proc/{server.pid}").st_uid)  # for the method `peer`
        return psycopg2.connect(host=f"/proc/self/fd/{descriptor}", port=port, **login)
    finally:
        os.seteuid(own)
        os.close(descriptor)


def write(session: Any, value: int) -> str:
    """Inserts a value, creating the table if needed, and returns the reply line.

    A warning makes the outcome unknown, because PostgreSQL reports success with a warning if it stops waiting for a
    standby.
    """
    del session.notices[:]
    try:
        session.cursor().execute(f"INSERT INTO {TABLE} VALUES (%s)", [value])
    except psycopg2.Error as error:
        if error.pgcode != errorcodes.UNDEFINED_TABLE:
            raise
        create = f"CREATE TABLE IF NOT EXISTS {TABLE} (value bigint PRIMARY KEY)"
        session.cursor().execute(f"{create}; INSERT INTO {TABLE} VALUES (%s)", [value])
    return f"info {one_line(session.notices[0])}" if session.notices else "ok"


def read(session: Any, values: list[int]) -> str:
    """Returns the reply line with all stored values, or only with the value in `values` if one is given and stored."""
    cursor = session.cursor()
    try:
        cursor.execute(f"SELECT value FROM {TABLE}" + " WHERE value = %s" * len(values), values)
    except psycopg2.Error as error:
        if error.pgcode != errorcodes.UNDEFINED_TABLE:
            raise
        return "ok"
    return " ".join(["ok", *(str(value) for (value,) in cursor)])


def serve() -> None:
    """Answers each client request on standard input with one line.

    With a proxy such as ONETHRONE_VIA="lb:5000,5001", it moves to the next port after each failure.
    """
    host, _, ports = os.environ.get("ONETHRONE_VIA", "").rpartition(":")
    session, routes = None, itertools.cycle([port and f"{host}:{port}" for port in ports.split(",")])
    for operation, *words in map(str.split, sys.stdin):
        values, is_sent = list(map(int, words)), False
        try:
            if session is None or session.closed:
                session = connect(next(routes))
            is_sent = operation == "write"
            print(write(session, *values) if is_sent else read(session, values), flush=True)
        except (OSError, psycopg2.Error) as error:
            code = getattr(error, "pgcode", None)
            print("info" if is_sent and code not in REFUSALS else "fail", one_line(error), flush=True)
            if session and ports:
                session.close()  # a new session may lead to the primary


def advisory_locks() -> None:
    """Prints LOCK_SAMPLES samples of the number of advisory locks that this host's PostgreSQL has granted."""
    cursor = connect().cursor()
    for _ in range(LOCK_SAMPLES):
        cursor.execute(ADVISORY_LOCKS)
        print(cursor.fetchone()[0])


def one_line(message: object) -> str:
    """Returns the first line of a message, with runs of whitespace collapsed."""
    return " ".join(str(message).partition("\n")[0].split())


def rest_api(path: str, body: dict[str, str] | None = None, timeout_s: float = REST_API_S) -> tuple[int, str]:
    """Sends a GET, or a POST of `body`, to this host's Patroni. Returns the status and the text. Raises API_ERRORS."""
    values, port = patroni().values, patroni().port("restapi", 8008)
    address = patroni().process.address(port)
    connection = http.client.HTTPConnection(address, port, timeout_s)
    if "restapi.certfile" in values:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # the request stays on this host
        connection = http.client.HTTPSConnection(address, port, timeout=timeout_s, context=context)
    login = ":".join(str(values.get(f"restapi.authentication.{key}")) for key in ("username", "password"))
    headers = {"Authorization": f"Basic {b64encode(login.encode()).decode()}"}
    with contextlib.closing(connection):
        connection.request("POST" if body else "GET", path, json.dumps(body) if body else None, headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


def status(timeout_s: float = REST_API_S) -> dict[str, Any]:
    """Returns what this host's Patroni says about itself and its PostgreSQL, or {} if it does not answer."""
    try:
        return dict(json.loads(rest_api("/patroni", timeout_s=timeout_s)[1]))
    except API_ERRORS:
        patroni.cache_clear()  # the next Patroni may have another configuration
        return {}


def lag_bytes(member: dict[str, Any]) -> float:
    """Returns how far a member in the answer to `GET /cluster` is behind, or infinity if that is unknown."""
    lag = member.get("lag")
    return lag if isinstance(lag, int) else float("inf")


def candidates(members: list[dict[str, Any]], leader: str) -> list[dict[str, Any]]:
    """Returns the members that may take over from `leader`, the one with the least lag first."""
    eligible = []
    for member in members:
        tags = member.get("tags", {})
        if member["name"] != leader and not tags.get("nofailover", int(tags.get("failover_priority", 1)) <= 0):
            eligible.append(member)
    # In synchronous mode, Patroni rejects any other candidate.
    synchronous = [member for member in eligible if member["role"] in ("sync_standby", "quorum_standby")]
    return sorted(synchronous or eligible, key=lag_bytes)


def request_switchover(leader: str, members: list[dict[str, Any]]) -> str:
    """Names one candidate after another until Patroni accepts one, and returns the outcome (docs/system-files.md)."""
    eligible = candidates(members, leader)
    bodies = [{"leader": leader, "candidate": member["name"]} for member in eligible]
    for body in bodies or [{"leader": leader}]:  # without a candidate, Patroni gives the reason in its own words
        try:
            code, text = rest_api("/switchover", body)
        except socket.timeout:
            # Patroni refuses at once, but confirms only when the switchover is complete.
            return f"accepted: switching over to {body.get('candidate', 'any replica')}"
        if code != PRECONDITION_FAILED:
            break
    if code == 200 or text.startswith(("Switchover failed", "Switchover status unknown")):
        return f"accepted: {text}"
    if code in (401, 403):
        return f"Patroni's REST API denied access with the credentials in its configuration: {text}"
    if eligible and lag_bytes(eligible[0]) > LAG_MAX_BYTES:
        return f"the replicas are still catching up: {text}"
    return f"refused: {text}" if code == PRECONDITION_FAILED else f"status {code}: {text}"


def switchover() -> None:
    """Asks this host's Patroni to hand over to a named replica if it is the leader, and prints the outcome."""
    try:
        members = json.loads(rest_api("/cluster")[1])["members"]
        leader = next((member["name"] for member in members if member["role"] == "leader"), None)
        # The status has the member's own name only since Patroni 3.2, but every release says whether it leads.
        if leader is not None and rest_api("/leader")[0] == 200:
            print(request_switchover(leader, members))
        else:
            print("this server is not the primary")
    except API_ERRORS as error:
        print(f"cannot use Patroni's REST API: {one_line(error)}")


if __name__ == "__main__":
    globals()[sys.argv[1]]()
