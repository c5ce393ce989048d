"""Consul in a Compose file."""

import re
from functools import partial

from onethrone.harness.systems import queries
from onethrone.harness.systems.compose.knowledge import Knowledge, Servers, unknown
from onethrone.harness.systems.toml_system.tables import AssumedTable


def inspect_agents(port: int, multiplier: str, servers: Servers) -> AssumedTable:
    """Consul and Nomad show their configuration where the catalog polls them."""
    answers = {name: server.query(port, queries.http_get("/v1/agent/self")) for name, server in servers.items()}
    if not all(map(queries.json_body, answers.values())):
        return unknown(f"its servers do not show their status on port {port} without TLS or a token")
    values = [match[1] for text in answers.values() if (match := re.search(multiplier, text))]
    return AssumedTable(
        settings={"raft_multiplier": max(map(int, values))} if values else {},
    )


KNOWLEDGE = Knowledge(
    partial(inspect_agents, 8500, r'"ConsulRaftElectionTimeout": ?"(\d{1,4})s"'),
    voter_line=r"\braft: ",  # a client agent hears of leaders, too
)
