"""Reads NATS logs from outside a run. At the default level, they only have notices about leaders, and no terms.

==========================================================  ===========================================================
message                                                     meaning
==========================================================  ===========================================================
`Self is new JetStream cluster metadata leader`             the server leads the group `_meta_`
`JetStream cluster new metadata leader: NAME/CLUSTER`       it follows NAME there
`JetStream cluster no metadata leader`                      it has no leader there
`JetStream cluster new stream leader for 'A > S'`           it leads the stream S of the account A; so too a consumer
`JetStream cluster stream 'A > S' has NO quorum, stalled`   it has no leader there, and reaches no quorum
==========================================================  ===========================================================

A stream's followers log nothing, and its leader does not log that it was replaced.  Older releases name a route's peer
only by its address.  Starts and errors are those of `plugins.nats.log`.  A debug log has the same notices, and
we read only those: its Raft groups have other names, which an excerpt cannot translate.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from onethrone.checker.text.vocabulary import RAFT as RAFT_WORDS
from onethrone.harness.systems.logs.log_parsing import (
    LINE_MAX,
    TRACKED_PEERS_MAX,
    SymptomLimiter,
    failure_kind,
    go_duration_s,
)
from onethrone.plugins.nats.log import META, RAFT, NatsReader, node_id
from onethrone.systems import (
    GroupCreated,
    HostTime,
    ProcessStarted,
    ProcessStopped,
    Record,
    Role,
    ServerNames,
    ServerReport,
    StateReport,
    Symptom,
)

HANDSHAKE_NS = 10**9
"""A route that closes within this time is ignored: when two servers dial each other, they close the duplicate."""

_OWN_MESSAGE = re.compile(
    r"Starting nats-server|(?:Self is new |Healthcheck failed: .)?JetStream |RAFT \[\w+ - |\S+ - [rcgl]id:\d+ - "
    r"|Error trying to connect to route|Listening for (?:route|client) connections on "
)
_BANNER = re.compile(r" *(Name|Node|Version): +(\S{1,200})$")
_LISTENS = re.compile(r"Listening for route connections on (\S+):(\d+)$")
_META_LEADER = re.compile(r"JetStream cluster new (?:remote )?metadata leader(?:: ([^/\s]{1,200})(?:/.*)?)?$")
_NO_META_LEADER = re.compile(
    r"JetStream cluster no metadata leader|.{0,40}JetStream has not established contact with a meta leader"
)
_ASSET = r"'(?P<group>[^']{1,400})'"
_LEADS = re.compile(rf"JetStream cluster new (?P<kind>stream|consumer) leader for {_ASSET}")
_STALLED = re.compile(rf"JetStream cluster (?P<kind>stream|consumer) {_ASSET} has NO quorum, stalled")
_ROUTE = re.compile(r"(?P<host>\S+):(?P<port>\d+) - rid:(?P<id>\d+) - (?P<text>.*?)(?: - Remote: (?P<name>\S+))?$")
_ROUTE_CLOSED = re.compile(r"Router connection closed: (?!Duplicate|Server Shutdown|Route Removed)")
_DIAL_FAILED = re.compile(r"Error trying to connect to route.*?(?:dial tcp (\S+:\d+): |lookup for host \"(.*?)\"|$)")
_STALL = re.compile(r"(?:Readloop processing time|Internal subscription on \S+ took too long): (\S+)")
_TRANSFER = "JetStream initiating meta leader transfer"
_UNSPECIFIC_HOST = re.compile(r"0\.0\.0\.0|\[::\]|localhost")


class NatsFormat:
    """The `LogFormat` for NATS logs at the default level."""

    name = run_as = "nats"
    title = "NATS"
    words = RAFT_WORDS
    has_epochs = False
    standing_leader = True

    def recognizes(self, record: Record) -> bool:
        """Returns True if the record has a message that is typical of NATS."""
        return bool(_OWN_MESSAGE.match(record.message))

    def writer(self, record: Record) -> str | None:
        """Returns the server's name if this record is the startup line that gives it, or else None."""
        banner = _BANNER.match(record.message)
        return banner[2] if banner and banner[1] == "Name" else None

    def reader(self, identity: str) -> _Reader:
        """Returns a new reader for the log of the server with this ID."""
        return _Reader(identity)


class _Reader:
    """The `MessageReader` that tracks one NATS server's roles from its notices."""

    def __init__(self, identity: str) -> None:
        self._identity = self._name = identity
        self._process = NatsReader({}, states=())
        self._symptoms = SymptomLimiter()
        self._states: dict[str, tuple[Role, str | None]] = {}
        """The role and the leader in each group, since the last start."""
        self._route_port = "6222"
        self._created_ns: dict[str, int] = {}
        """When each route was created, by its id."""
        self._node = ""
        self._stopping = False

    def read(self, record: Record, at: HostTime) -> Iterator[ServerReport | Symptom | ServerNames]:
        """Yields the reports, symptoms and server names in a record. Debug records are skipped.

        During a shutdown, role changes and symptoms are ignored.
        """
        if record.level == "debug":
            return
        message = record.message
        for report in self._process.read(record, at):
            if isinstance(report, ProcessStarted):
                self._states, self._stopping = {}, False
            yield report
        yield from self._names(message)
        if message.startswith("Initiating Shutdown"):
            self._stopping = True
            yield ProcessStopped(at)
        elif message.startswith("Server Exiting"):
            self._stopping = False  # the next start may be missing in the log
        elif not self._stopping:
            yield from self._symptoms.report(self._symptom(message, at))
            yield from self._notice(message, at)

    def _names(self, message: str) -> Iterator[ServerNames]:
        """Yields the names, IDs and addresses of this server or a peer that a message reveals."""
        if banner := _BANNER.match(message):
            if banner[1] == "Name":
                self._name = banner[2]
            names = (self._name, banner[2]) if banner[1] == "Node" else (self._name,)
            yield ServerNames(names, is_self=True, version=banner[2] if banner[1] == "Version" else "")
        elif listens := _LISTENS.match(message):
            self._route_port = listens[2]
            if not _UNSPECIFIC_HOST.fullmatch(listens[1]):
                yield ServerNames((self._name, f"{listens[1]}:{listens[2]}"), is_self=True)
        elif (route := _ROUTE.match(message)) and route["name"] and _ROUTE_CLOSED.match(route["text"]):
            yield ServerNames((route["name"], node_id(route["name"])))
        elif (raft := RAFT.match(message)) and raft[1] != self._node:
            self._node = raft[1]
            yield ServerNames((self._name, self._node), is_self=True)

    def _notice(self, message: str, at: HostTime) -> Iterator[ServerReport | Symptom | ServerNames]:
        """Yields the state changes, peer names and lost quorums that a JetStream notice implies."""
        if message == "Self is new JetStream cluster metadata leader":
            yield from self._state(at, META, "the meta group", ("LEADING", self._identity), message)
        elif follows := _META_LEADER.match(message):
            if follows[1]:
                yield ServerNames((follows[1], node_id(follows[1])))
            yield from self._state(at, META, "the meta group", ("FOLLOWING", follows[1]), message)
        elif _NO_META_LEADER.match(message):
            yield from self._state(at, META, "the meta group", ("LOOKING", None), message)
        elif message.startswith("Initiating JetStream Shutdown"):  # the server goes on without it
            for group in [group for group, (role, _) in self._states.items() if role == "LEADING"]:
                yield from self._state(at, group, "", ("LOOKING", None), message)
        elif asset := _LEADS.match(message) or _STALLED.match(message):
            group, leads = asset["group"], asset.re is _LEADS
            label = f"{asset['kind']} {group.partition(' > ')[2] or group}"
            yield from self._state(
                at, group, label, ("LEADING", self._identity) if leads else ("LOOKING", None), message
            )
            yield from self._symptoms.report(None if leads else Symptom(at, "lost-quorum", message, group=group))

    def _state(
        self, at: HostTime, group: str, label: str, state: tuple[Role, str | None], message: str
    ) -> Iterator[ServerReport]:
        """Records a (role, leader) state in a group, and yields a report if it changed. A new group is declared first.

        Leadership is reported even if it seems unchanged, because another server may have been leader in between.
        """
        if group not in self._states:
            if len(self._states) >= TRACKED_PEERS_MAX:
                self._states.clear()
            yield GroupCreated(group, (self._identity,), label)
        leads = state[0] == "LEADING"
        if leads or self._states.get(group) != state:
            self._states[group] = state
            yield StateReport(at, *state, established=leads, extra={"reason": message[:LINE_MAX]}, group=group)

    def _symptom(self, message: str, at: HostTime) -> Symptom | None:
        """Returns the symptom in a message, such as a stall or a failed connection, or None."""
        if (stall := _STALL.search(message)) and " - cid:" not in message:  # that would be one client's connection
            return Symptom(at, "stall", message, duration_s=go_duration_s(stall[1]))
        if route := _ROUTE.match(message):
            return self._route_symptom(route, at)
        if failed := _DIAL_FAILED.match(message):
            return Symptom(at, failure_kind(message), message, failed[1] or failed[2])
        if "our server was removed from the cluster" in message:
            return Symptom(at, "removed", message)
        return Symptom(at, "transfer", message, group=META) if message.startswith(_TRANSFER) else None

    def _route_symptom(self, route: re.Match[str], at: HostTime) -> Symptom | None:
        """Returns the symptom in a message about a route (a connection to a peer), or None.

        Only a route that the peer opened, from an arbitrary port, shows that the peer is back. Even a paused peer
        accepts our connections.
        """
        peer, now_ns = route["name"] or f"{route['host']}:{self._route_port}", at.wall_ns or 0
        if route["text"] == "Route connection created":
            if len(self._created_ns) >= TRACKED_PEERS_MAX:
                self._created_ns.clear()
            self._created_ns[route["id"]] = now_ns
            return None if route["port"] == self._route_port else Symptom(at, "peer-back", route[0], peer)
        if not _ROUTE_CLOSED.match(route["text"]):
            return None
        if now_ns - self._created_ns.pop(route["id"], -HANDSHAKE_NS) < HANDSHAKE_NS:
            return None
        return Symptom(at, failure_kind(route["text"]), route[0], peer)
