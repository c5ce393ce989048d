"""Prints the effective settings of this host's Patroni, for `[in_force]`.

Timeouts and modes are in the DCS; `bootstrap.dcs` only gave them their initial values. Each Patroni keeps a copy of
them in its data directory. Its tags, its ports and the address of the DCS are in its local configuration.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import socket
import time
from typing import TYPE_CHECKING, Any

import psycopg2

if TYPE_CHECKING:
    from onethrone.plugins.catalog.patroni.patroni_client import connect, flat, one_line, patroni, status
else:
    from client import connect, flat, one_line, patroni, status

STORES = ("etcd", "etcd3", "consul", "zookeeper", "raft")
STANDBYS = "postgresql.parameters.synchronous_standby_names"
IN_RECOVERY = "SELECT pg_is_in_recovery()"
IDENTITY = "SELECT extract(epoch FROM pg_postmaster_start_time())::text || ':' || current_setting('port')"
"""Returns START_TIME:PORT, which distinguishes this primary from that of another cluster behind the same proxy."""
APPLY_DELAY = "recovery_min_apply_delay"
UNITS_S = {"us": 1e-6, "ms": 1e-3, "": 1e-3, "s": 1, "min": 60, "h": 3600, "d": 86_400}
"""The length of each of PostgreSQL's time units. An apply delay without a unit is in milliseconds."""
PROXY_S = 10.0
"""Maximum seconds to wait for a proxy to notice the primary."""


def is_on(value: object) -> bool:
    """Returns True if a configuration value means true, such as "on" or "yes"."""
    return str(value).lower() in ("on", "true", "yes", "1")


def dynamic_configuration(local: dict[str, Any]) -> dict[str, Any]:
    """Returns the cluster-wide settings from Patroni's copy of the DCS, or else from `bootstrap.dcs`."""
    with contextlib.suppress(ValueError):
        return flat(json.loads(patroni().process.read(f"{local.get('postgresql.data_dir')}/patroni.dynamic.json")))
    return {key.removeprefix("bootstrap.dcs."): local[key] for key in local if key.startswith("bootstrap.dcs.")}


def synchronous_mode(dynamic: dict[str, Any], local: dict[str, Any]) -> str:
    """Returns `strict`, `on`, `off`, or `manual` if commits wait for standbys that Patroni does not manage."""
    mode = str(dynamic.get("synchronous_mode")).lower()
    if is_on(mode) or mode == "quorum":
        return "strict" if is_on(dynamic.get("synchronous_mode_strict")) else "on"
    return "manual" if (dynamic | local).get(STANDBYS) else "off"


def node_count(dynamic: dict[str, Any], local: dict[str, Any]) -> int:
    """Returns how many replicas a commit needs.

    In `manual` mode, some replicas may not be listed as standbys. The result is then the number that is certainly
    enough, whichever replicas they are.
    """
    if synchronous_mode(dynamic, local) != "manual":
        return int(dynamic.get("synchronous_node_count", 1))
    names, members = str((dynamic | local)[STANDBYS]), len(os.environ.get("ONETHRONE_MEMBERS", "").split())
    count = int(match[1]) if (match := re.search(r"(\d+)\s*\(", names)) else 1
    unlisted = 0 if "*" in names else members - len(names.split(","))
    return max(count, min(count + unlisted, members - 1))


def settings(dynamic: dict[str, Any], local: dict[str, Any]) -> dict[str, Any]:
    """Returns the system file's settings, from Patroni's dynamic and local configuration.

    Patroni raises a ttl below 20 s, and shortens the other timeouts to fit it, so these values can only be too long.
    """
    start_timeout = dynamic.get("primary_start_timeout", dynamic.get("master_start_timeout", 300))
    repairs = ("use_pg_rewind", "remove_data_directory_on_diverged_timelines")
    return {
        "ttl_s": max(20, int(dynamic.get("ttl", 30))),
        "loop_wait_s": max(1, int(dynamic.get("loop_wait", 10))),
        "retry_timeout_s": max(3, int(dynamic.get("retry_timeout", 10))),
        "primary_start_timeout_s": int(start_timeout),
        "synchronous_mode": synchronous_mode(dynamic, local),
        "synchronous_node_count": node_count(dynamic, local),
        "failsafe_mode": is_on(dynamic.get("failsafe_mode")),
        "check_timeline": is_on(dynamic.get("check_timeline")),
        "use_pg_rewind": any(is_on((dynamic | local).get(f"postgresql.{key}")) for key in repairs),
    }


def why_never_promoted(dynamic: dict[str, Any], local: dict[str, Any]) -> tuple[str, str] | None:
    """Returns the setting that keeps Patroni from promoting this member, with an explanation, or None."""
    if is_on(dynamic.get("pause")):
        return "pause", "the cluster is paused"
    pairs = [("nofailover", "failover_priority")]
    if synchronous_mode(dynamic, local) in ("on", "strict"):
        pairs.append(("nosync", "sync_priority"))
    for flag, priority in pairs:
        if is_on(local.get(f"tags.{flag}")):
            return flag, f"it has the tag {flag}"
        if local.get(f"tags.{flag}") is None and int(local.get(f"tags.{priority}", 1)) <= 0:
            return f"{priority} 0", f"its tag {priority} is 0 or negative"
    return None


def apply_delay_s(dynamic: dict[str, Any], local: dict[str, Any]) -> float:
    """Returns this member's `recovery_min_apply_delay` in seconds, or 0 if it has none.

    Patroni sets it only on a replica, so its configuration comes first. PostgreSQL's own files may set it too.
    """
    configured = dynamic | local
    value = configured.get(f"postgresql.recovery_conf.{APPLY_DELAY}")
    if value is None:
        with contextlib.suppress(OSError, psycopg2.Error):
            value = query(f"SHOW {APPLY_DELAY}")
    match = re.fullmatch(r"(\d+(?:\.\d+)?) *(us|ms|s|min|h|d|)", str(value).strip())
    return float(match[1]) * UNITS_S[match[2]] if match else 0.0


def untested_settings(dynamic: dict[str, Any], local: dict[str, Any]) -> list[str]:
    """Returns which of `maximum_lag_on_failover` and `watchdog` the user has configured. No run can test these two."""
    names = ["maximum_lag_on_failover"] if "maximum_lag_on_failover" in dynamic else []
    # YAML reads a bare `off` as false.
    is_watchdog_off = str(local.get("watchdog.mode")).lower() in ("off", "false")
    if any(key.startswith("watchdog.") for key in local) and not is_watchdog_off:
        names.append("watchdog")
    return names


def store_hosts(local: dict[str, Any]) -> list[str]:
    """Returns the DCS servers, as HOST or HOST:PORT, in Patroni's local configuration, or "api-server"."""
    keys = [f"{store}.{key}" for store in STORES for key in ("host", "hosts", "url", "partner_addrs")]
    text = re.sub(r"\w+://", " ", " ".join(str(local[key]) for key in keys if key in local))
    if not text and any(key.startswith("kubernetes.") for key in local):
        return ["api-server"]
    return re.findall(r"\w[\w.-]*(?::\d+)?", text)[:32]


def query(sql: str, via: str = "") -> Any:
    """Runs a query locally or through the proxy `via`, and returns the first column of the first row."""
    with contextlib.closing(connect(via, connect_timeout=2)) as session:
        cursor = session.cursor()
        cursor.execute(sql)
        return cursor.fetchone()[0]


def client_settings() -> tuple[dict[str, str], str]:
    """Returns the settings that a client session shows, and why clients cannot log in ("" if nothing says so).

    Other errors are ignored, because a replica may still be copying its data.
    """
    try:
        via = "" if query(IN_RECOVERY) else proxy()
        return {"synchronous_commit": query("SHOW synchronous_commit")} | ({"proxy": via} if via else {}), ""
    except (OSError, psycopg2.Error) as error:
        is_locked = re.search("pg_hba|authentication|password|certificate", str(error))
        return {}, f"Patroni's superuser cannot log in to PostgreSQL ({one_line(error)[-200:]})" if is_locked else ""


def reached(via: str = "") -> str:
    """Returns the IDENTITY of the server that this endpoint currently leads to, or "" if it leads to none."""
    with contextlib.suppress(OSError, psycopg2.Error):
        return str(query(IDENTITY, via))
    return ""


def forwards_ports(via: str, endpoints: list[str]) -> bool:
    """Returns True if the endpoint's service only forwards each server's own port, so it cannot follow a failover."""
    others = (one for one in endpoints if one != via and one.partition(":")[0] == via.partition(":")[0])

    def is_own_port(endpoint: str) -> bool:
        return reached(endpoint).partition(":")[2] == endpoint.partition(":")[2]

    return is_own_port(via) and any(map(is_own_port, others))


def is_per_server_pooler(via: str, endpoints: list[str], own: str) -> bool:
    """Returns True if the same port of some service does not lead to this server, whose IDENTITY is `own`.

    That suggests that each server has its own connection pooler, which does not follow a failover.
    """
    return any(reached(one) != own for one in endpoints if one.partition(":")[2] == via.partition(":")[2])


def proxy() -> str:
    """Returns the first service with ports that always lead to this primary, as in "lb:5000,5001", or "" if none has.

    Each port is tried several times, because a port for reads may reach the primary by chance. Only a failover shows
    which of several ports is tied to this server, so the client gets them all.
    """
    endpoints, deadline = os.environ.get("ONETHRONE_SERVICES", "").split(), time.monotonic() + PROXY_S
    own = query(IDENTITY)

    def may_follow(via: str) -> bool:
        leads_here = all(reached(via) == own for _ in range(4))
        return leads_here and not forwards_ports(via, endpoints) and not is_per_server_pooler(via, endpoints, own)

    while endpoints and time.monotonic() < deadline:
        for via in endpoints:
            if time.monotonic() < deadline and may_follow(via):
                prefix = via.partition(":")[0] + ":"
                others = [one for one in endpoints if one != via and one.startswith(prefix) and may_follow(one)]
                return ",".join([via, *(one[len(prefix) :] for one in others)])
        time.sleep(1)
    return ""


def answer() -> dict[str, Any]:
    """Returns everything that this script prints: the settings, ports, versions and role of this host's Patroni."""
    local = patroni().values
    dynamic, (in_session, no_clients) = dynamic_configuration(local), client_settings()
    port = patroni().port("postgresql", 5432)
    ineligible_setting, why = why_never_promoted(dynamic, local) or ("", "")
    is_standby = any(dynamic.get(f"standby_cluster.{key}") for key in ("host", "port", "restore_command"))
    member = status().get("patroni", {})
    postgres_version = patroni().process.read(f"{local.get('postgresql.data_dir')}/PG_VERSION").strip()[:20]
    name = member.get("name") or socket.gethostname()  # Patroni says its name only since 3.2
    return {
        "settings": settings(dynamic, local) | in_session,
        "inferred": ["proxy"],  # only a failover can show that a port follows the primary
        "ports": [port, patroni().port("restapi", 8008)],
        "client_port": port,
        "releases": {"PostgreSQL": postgres_version} | ({"Patroni": member["version"]} if member else {}),
        "eligible": not why,
        "delay_s": apply_delay_s(dynamic, local),
        "ineligible_setting": ineligible_setting,
        "untested_settings": untested_settings(dynamic, local),
        "decides": "raft.self_addr" in local,
        "coordinators": store_hosts(local),
        "no_deadlines": "this is a standby cluster, which has no primary" if is_standby else "",
        "no_clients": no_clients,
        "notes": [f"Patroni will never promote {name}: {why}"] if why else [],
    }


if __name__ == "__main__":
    print(json.dumps(answer()))
