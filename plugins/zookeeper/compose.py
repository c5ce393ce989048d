"""Reads the settings of ZooKeeper servers that run in a Compose file."""

from onethrone.plugins.attach.client_setup import Servers
from onethrone.plugins.compose.knowledge import Knowledge, without_deadlines
from onethrone.plugins.system_files.tables import AssumedTable
from onethrone.plugins.zookeeper import attach
from onethrone.plugins.zookeeper.client_setup import why_locked_out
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
    timings = [attach.timing(servers[name], configs[name]) for name in servers]
    return AssumedTable(
        settings={key: max(timing[key] for timing in timings) for key in timings[0]}
        | ({"config": "forceSync=no"} if unsynced else {}),
        ports=tuple(sorted(configured.peer_ports)),
        client_ports=dict(configured.client_ports),
        learners=tuple(configured.observers),
        status_ports={name: configured.client_ports[name] for name in configured.states},
        no_clients=why_locked_out(servers, configured, configs) or "",
    )


KNOWLEDGE = Knowledge(_inspect, setting_names=SERVER_NAMES)
