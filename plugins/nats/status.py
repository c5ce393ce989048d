"""What a running NATS server says about its Raft groups on its monitoring port."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Annotated, NamedTuple
from urllib.parse import quote

import msgspec
from msgspec import Meta

from onethrone.harness.systems import queries
from onethrone.plugins.nats.log import META
from onethrone.plugins.nats.settings import NatsSettings
from onethrone.systems import HostTime, StateReport

Query = Callable[[str], str]
"""Sends a request to a server's monitoring port, and returns the response."""


class _Routes(msgspec.Struct):
    """The `cluster` field of the response to /varz."""

    cluster_port: int = 0


class Varz(msgspec.Struct):
    """The response to /varz: a server's version and configuration."""

    version: Annotated[str, Meta(pattern=r"^[\w.+-]{1,40}\Z")]
    port: int
    ping_interval: Annotated[int, Meta(gt=0)]
    """In nanoseconds."""
    ping_max: Annotated[int, Meta(gt=0)]
    cluster: _Routes = msgspec.field(default_factory=_Routes)


class RaftNode(msgspec.Struct):
    """A server's current state in one Raft group, from the response to /raftz."""

    id: str
    size: int
    term: queries.Term
    leader: str = ""

    def report(self, group: str) -> StateReport:
        """Returns this state as a report for `group`. Only a leader's report includes the term."""
        if self.leader == self.id:
            return StateReport(HostTime(), "LEADING", self.id, self.term, established=True, group=group)
        return StateReport(HostTime(), "FOLLOWING" if self.leader else "LOOKING", self.leader or None, group=group)


class NatsMember(NamedTuple):
    """A running NATS server, in the state that it had when Onethrone attached to it."""

    port: int
    """The server's monitoring port."""
    varz: Varz
    accounts: tuple[str, ...]
    """The accounts that have replicated streams on this server."""
    labels: Mapping[str, str]
    """A readable label for each of the server's groups, such as "stream ORDERS"."""
    nodes: Mapping[str, RaftNode]
    """The server's state in each group."""

    @property
    def identity(self) -> str:
        """The server's Raft ID."""
        return self.nodes[META].id

    @property
    def states(self) -> list[StateReport]:
        """The server's state in each group at the time of attaching, as reports."""
        return [node.report(group) for group, node in self.nodes.items()]

    def status(self, query: Query) -> list[StateReport]:
        """Queries the server, and returns its current state in each group that the run checks."""
        return [node.report(group) for group, node in raft_nodes(query, self.accounts) if group in self.nodes]

    def within(self, groups: Collection[str]) -> NatsMember:
        """Returns a copy of this member that only has these groups."""
        return self._replace(nodes={group: node for group, node in self.nodes.items() if group in groups})


class RunningSettings(NatsSettings, frozen=True):
    """The settings of a cluster that is already running."""

    members: dict[str, NatsMember] = {}  # noqa: RUF012 - msgspec copies it
    """By host."""


def raft_nodes(query: Query, accounts: Iterable[str]) -> Iterator[tuple[str, RaftNode]]:
    """Yields (group name, state) for the meta group and for each group of these accounts, from one server."""
    for path in ("/raftz", *(f"/raftz?acc={quote(account, safe='')}" for account in accounts)):
        by_account = queries.json_body(query(queries.http_get(path)), dict[str, dict[str, RaftNode]])
        for nodes in (by_account or {}).values():
            yield from nodes.items()
