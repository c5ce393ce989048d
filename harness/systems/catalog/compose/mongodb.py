"""MongoDB in a Compose file."""

import math

from onethrone.harness.systems.compose.knowledge import Knowledge, Servers, log_of, logged_by_each, unknown
from onethrone.harness.systems.toml_system.tables import AssumedTable


def _inspect(servers: Servers) -> AssumedTable:
    """The catalog's poll and its client need the usual port."""
    timeouts = logged_by_each(servers, r'"electionTimeoutMillis": ?(\d{1,9})', "its election timeout")
    for server in servers.values():
        log = log_of(server)
        if 27017 not in server.listens or "Access control is not enabled" not in log or '"ssl":"on"' in log:
            return unknown("its servers do not show their status on port 27017 without TLS or a password")
    return AssumedTable(
        settings={"election_s": math.ceil(max(map(int, timeouts.values())) / 100) / 10},
    )


KNOWLEDGE = Knowledge(_inspect)
