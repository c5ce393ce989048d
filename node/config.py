"""The configuration of a server and its cluster. `node.zoo_cfg` reads it from a file."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Dict, FrozenSet, Optional, Tuple

from onethrone.node.wire.messages import Address

PARTICIPANT = "participant"
OBSERVER = "observer"

SNAP_COUNT = 20_000
MAX_CLIENTS = 256
"""Maximum number of client connections in all."""


@dataclass(frozen=True)
class EnsembleMember:
    """One `server.<sid>=host:quorumPort:electionPort[:role]` line."""

    sid: int
    host: str
    quorum_port: int
    election_port: int
    role: str = PARTICIPANT
    client: Optional[Address] = None

    @property
    def quorum_address(self) -> Address:
        """The host and port on which this server accepts learners while it leads."""
        return (self.host, self.quorum_port)

    @property
    def election_address(self) -> Address:
        """The host and port on which this server receives votes."""
        return (self.host, self.election_port)


@dataclass(frozen=True)
class ServerConfig:
    """The configuration of one server and its cluster. Times are in milliseconds, and limits are in ticks."""

    sid: int
    members: Tuple[EnsembleMember, ...]
    tick_ms: int = 3000
    init_limit: int = 10
    sync_limit: int = 5
    groups: Tuple[Tuple[int, FrozenSet[int]], ...] = ()
    weights: Tuple[Tuple[int, int], ...] = ()
    min_notification_interval_ms: int = 200
    max_notification_interval_ms: int = 60000
    connect_timeout_ms: int = 5000
    snap_count: int = SNAP_COUNT
    """snapCount: the number of committed transactions in the log that triggers a snapshot (plus up to half)."""
    data_dir: str = ""
    client_address: Optional[Address] = None
    listen_on_all_ips: bool = False
    """quorumListenOnAllIPs: bind the wildcard address instead of the own one on the quorum and the election port."""
    four_letter_words: Optional[FrozenSet[str]] = None
    """4lw.commands.whitelist; None when it is not set: all that this server has (ZooKeeper: `srvr` alone)."""
    min_session_timeout: Optional[int] = None
    """minSessionTimeout in ms; None when it is not set: 2 ticks."""
    max_session_timeout: Optional[int] = None
    """maxSessionTimeout in ms; None when it is not set: 20 ticks."""
    max_client_connections: int = 60
    """maxClientCnxns: maximum number of client connections from one address; 0 or less for no limit."""
    bind_attempts: int = 3
    """electionPortBindRetry: attempts to listen on the election port and the quorum port; 0 for no limit."""
    other: Dict[str, str] = field(default_factory=dict, compare=False)
    """Keys of zoo.cfg that this server ignores, each with a line for the log."""

    @property
    def voters(self) -> FrozenSet[int]:
        """The sids of the members that vote, that is, all except observers."""
        return frozenset(m.sid for m in self.members if m.role == PARTICIPANT)

    def member(self, sid: int) -> Optional[EnsembleMember]:
        """Returns the member with this sid, or None if it is not in the configuration."""
        return next((m for m in self.members if m.sid == sid), None)

    @property
    def is_observer(self) -> bool:
        """Whether this server is configured as an observer."""
        me = self.member(self.sid)
        return me is not None and me.role == OBSERVER

    @property
    def session_timeouts(self) -> Tuple[int, int]:
        """The shortest and the longest session timeout in ms.  The products overflow as Java's do."""
        shortest, longest = self.min_session_timeout, self.max_session_timeout
        return (
            _int32(2 * self.tick_ms) if shortest is None else shortest,
            _int32(20 * self.tick_ms) if longest is None else longest,
        )


def _int32(value: int) -> int:
    """Wraps a number around to a signed 32-bit integer, as Java's int overflow does."""
    return (value + 2**31) % 2**32 - 2**31
