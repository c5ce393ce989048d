"""etcd in a Compose file."""

import msgspec

from onethrone.harness import UsageError
from onethrone.harness.systems import queries
from onethrone.harness.systems.compose.knowledge import LOCKED, Knowledge, Servers, logged_by_each, unknown
from onethrone.harness.systems.etcd import attach
from onethrone.harness.systems.logs.log_parsing import go_duration_s
from onethrone.harness.systems.toml_system.tables import AssumedTable


def _inspect(servers: Servers) -> AssumedTable:
    """Its first lines have its options, wherever they came from.  Over TLS it tells us nothing else."""
    timeouts = logged_by_each(servers, r'(?:"election-timeout":"|election = )([\w.]+)', "its election timeout")
    options = {name: attach.options_of(server, server.argv) for name, server in servers.items()}
    unsynced = any("--unsafe-no-fsync" in " ".join(server.argv) for server in servers.values()) or any(
        option("unsafe-no-fsync") == "true" for option in options.values()
    )
    assumed = AssumedTable(
        settings={
            "election_ms": max(round(1000 * (go_duration_s(text) or 1)) for text in timeouts.values()),
            **({"flags": "--unsafe-no-fsync"} if unsynced else {}),
        },
        ports=tuple(sorted({port for name in servers for port in attach.peer_ports(servers[name], options[name])})),
    )
    try:
        members = {name: attach.member_of(server) for name, server in servers.items()}
    except UsageError:
        return msgspec.structs.replace(assumed, no_clients=LOCKED)
    if any(member.learner or len(member.raft.progress) > len(members) for member in members.values()):
        return unknown("its voters are not exactly these members")
    ports = {name: member.port for name, member in members.items()}
    read = 'POST /v3/kv/range HTTP/1.0\r\nContent-Length: 14\r\n\r\n{"key":"AA=="}'
    is_open = all(queries.json_body(servers[name].query(port, read)) for name, port in ports.items())
    refused = "its JSON gateway is off, or needs a password"
    return msgspec.structs.replace(
        assumed, client_ports=ports, status_ports=ports, no_clients="" if is_open else refused
    )


KNOWLEDGE = Knowledge(
    _inspect,
    voter_line=r"starting an etcd server|etcd Version: ",  # other programs log with its Raft library, in many groups
    steps_down=True,
)
