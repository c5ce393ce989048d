"""Prints the settings in force of the Redis, the Valkey or the Sentinel on this host (docs/system-files.md)."""

from __future__ import annotations

import contextlib
import json
import os
import sys
import time
from collections.abc import Iterable
from typing import Any

from redis_client import ERRORS, HELLO_S, INFO, MAY_WRITE, Sentinels, call, config_get, connect, info, log_in, processes

from onethrone import on_host

TIMEOUT_S = 2.0
PROXY_TRIES = 4
"""How often a proxy's port is tried. A port that balances over all servers reaches the primary now and then."""
_OF_SENTINEL = {
    "down_after_ms": "down-after-milliseconds",
    "failover_timeout_ms": "failover-timeout",
    "quorum": "quorum",
}


def _table(pairs: list[str]) -> dict[str, str]:
    """Converts Redis's flat list of alternating keys and values into a dict."""
    return {key: pairs[2 * index + 1] for index, key in enumerate(pairs[::2])}


def _timeouts(primaries: Iterable[list[str]]) -> dict[str, Any]:
    """Returns the largest down-after time, failover timeout and quorum in Sentinels' descriptions of primaries."""
    tables = list(map(_table, primaries))
    return {name: max(int(one[key]) for one in tables) for name, key in _OF_SENTINEL.items() if tables}


def _leads_here(process: on_host.Process, endpoint: str, identity: str) -> bool:
    """Returns True if several connections to the endpoint all reach the server whose `run_id` is `identity`."""
    host, port = endpoint.split(":")
    with contextlib.suppress(*ERRORS, KeyError, AttributeError):  # it may be any service
        connections = (log_in(process, host, int(port), INFO, TIMEOUT_S / 2) for _ in range(PROXY_TRIES))
        return all(info(connection, "server")["run_id"] == identity for connection in connections)
    return False


def _config(connection: Any) -> dict[str, str]:
    """Returns the server's replication settings.

    Many deployments disable CONFIG. INFO then still shows a replica's priority, and whether a primary needs replicas.
    """
    try:
        return dict(config_get(connection, "*replica*", "*slave*"))
    except ERRORS:
        state = info(connection, "replication")
        needs = int(state["connected_slaves"]) if "min_slaves_good_slaves" in state else 0
        return {"replica-priority": state.get("slave_priority", ""), "min-replicas-to-write": str(needs)}


def _server_settings(process: on_host.Process) -> dict[str, Any]:
    """Returns the settings, ports and version of a data server, with the timeouts of the Sentinels that monitor it."""
    sentinels, connection = Sentinels(), connect(process, INFO, TIMEOUT_S)
    config, about = _config(connection), info(connection, "server")
    time.sleep(HELLO_S)
    timeouts, lag_s = _timeouts(sentinels.ask("master", TIMEOUT_S)), int(config.get("min-replicas-max-lag", 10))
    settings = {
        **timeouts,
        "valkey": "valkey_version" in about,
        "min_replicas": int(config["min-replicas-to-write"]) if lag_s else 0,
        # Without CONFIG, the lag is unknown and the number of replicas is a guess, so neither may fail a run.
        "max_lag_s": lag_s if "min-replicas-max-lag" in config else 0,
    }
    answer = {"settings": settings, "client_port": connection.port, "ports": [connection.port]}
    answer["releases"] = {"Redis": about["redis_version"]}
    if "ONETHRONE_POD" in os.environ:
        answer["coordinators"] = sentinels.addresses()
    answer["eligible"] = config["replica-priority"] != "0"
    if info(connection, "replication")["role"] == "master":
        endpoints = os.environ.get("ONETHRONE_SERVICES", "").split()
        proxies = (one for one in endpoints if _leads_here(process, one, about["run_id"]))
        # The Sentinels certainly know the primary. A port that leads to it now may be tied to this server.
        settings["via"] = "Sentinel" if timeouts else next(proxies, "")
        answer["inferred"] = ["via"] if "min-replicas-max-lag" in config else ["via", "min_replicas", "max_lag_s"]
        why = (
            "accepts the client's credentials"
            if sentinels.heard.is_set()
            else "announces itself to the primary; check their auth-pass"
        )
        answer["notes"] = (
            [] if settings["via"] else [f"no client looks up the primary through Sentinel, because no Sentinel {why}"]
        )
    if not (timeouts or os.environ.get("ONETHRONE_COORDINATORS") or processes(sentinels=True)):
        answer["no_deadlines"] = "no Sentinel that monitors these servers reported its timeouts"
    try:
        connect(process, MAY_WRITE, TIMEOUT_S)
    except ERRORS as error:
        answer["no_clients"] = f"clients are not allowed to write: {error}"
    return answer


def settings_in_force() -> dict[str, Any]:
    """Returns the effective settings of this host's data server and Sentinel. Empty if it runs neither."""
    servers, sentinels = processes(sentinels=False), processes(sentinels=True)
    if len(sentinels) > 1 or len(servers) > 1:
        return {"no_deadlines": "a host runs several servers or several Sentinels, so a fault would hit all of them"}
    answer = _server_settings(servers[0]) if servers and os.environ.get("ONETHRONE_ROLE") != "service" else {}
    for process in sentinels:
        command = ("SENTINEL", "masters")
        connection = connect(process, command, TIMEOUT_S)
        timeouts = _timeouts(call(connection, *command))
        answer.setdefault("client_port", connection.port)
        answer.update(decides=True, settings={**timeouts, **answer.get("settings", {})})
    return answer


if __name__ == "__main__":
    try:
        print(json.dumps(settings_in_force()))
    except ERRORS as error:
        sys.exit(str(error))
