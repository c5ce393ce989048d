"""Reads the settings of ZooKeeper servers that run in a Compose file, or in pods."""

import re

from onethrone.plugins.attach.system import ClientsLockedOut
from onethrone.plugins.compose.knowledge import Knowledge, Servers, without_deadlines
from onethrone.plugins.system_files.tables import AssumedTable
from onethrone.plugins.zookeeper import attach
from onethrone.plugins.zookeeper.release import SERVER_NAMES


def _inspect(servers: Servers, _: object) -> AssumedTable:
    """Reads the longest timeouts and the ports from running servers, and whether the built-in clients can connect."""
    configured = attach.read_ensemble(servers)
    if configured.groups:
        return without_deadlines("the ensemble uses hierarchical quorums")
    configs = {name: attach.config_of(server) for name, server in servers.items()}
    unsynced = any(config.get("forceSync") == "no" for config in configs.values()) or any(
        "-Dzookeeper.forceSync=no" in server.argv for server in servers.values()
    )
    needs_sasl = any(
        re.search(r"(sessionRequireClientSASLAuth|enforce\.auth\.enabled)\W+true", f"{configs[name]} {server.argv}")
        for name, server in servers.items()
    )
    silent = "" if configured.states.keys() == servers.keys() else "the servers do not answer `srvr` without TLS"
    timings = [attach.timing(servers[name], configs[name]) for name in servers]
    return AssumedTable(
        settings={key: max(timing[key] for timing in timings) for key in timings[0]}
        | ({"config": "forceSync=no"} if unsynced else {}),
        ports=tuple(sorted(configured.peer_ports)),
        client_ports=dict(configured.client_ports),
        learners=tuple(configured.observers),
        status_ports={name: configured.client_ports[name] for name in configured.states},
        no_clients="the servers require authentication, which Onethrone's client does not support"
        if needs_sasl
        else silent,
    )


def _prepare_pods(servers: Servers, _: object) -> None:
    """Raises UsageError if the servers require TLS or SASL. Implements `Knowledge.prepare_pods`."""
    assumed = _inspect(servers, ())
    if assumed.no_clients and not assumed.no_deadlines:  # unlike Compose, an attached run supports groups of voters
        raise ClientsLockedOut(assumed.no_clients)


KNOWLEDGE = Knowledge(_inspect, prepare_pods=_prepare_pods, setting_names=SERVER_NAMES)
