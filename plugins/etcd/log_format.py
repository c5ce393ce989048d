"""Reads production logs of etcd 3.2 to 3.6, also from inside k3s, for `onethrone import`.

The states are those of `plugins.etcd.log`. Raft's lines begin with the id of the member that wrote
them, so an excerpt needs no start. Names come from the lines of a start: the member's own when it publishes it, and
those of the others from `initial-cluster`, by their URLs.

Symptoms tell the usual faults apart:

=========  ====================================================  ======================================================
fault      the others log                                        the server itself logs
=========  ====================================================  ======================================================
kill       `peer-closed` at once, then `peer-refused`            a start
pause      `leader-timeout`, later `peer-timeout`                nothing, and then a `stall` if it led
isolation  `leader-timeout`, later `peer-timeout`                `lost-quorum`, and `peer-timeout` for every peer
=========  ====================================================  ======================================================

A server that shuts down closes its connections and blames its peers, so it has no symptoms after the signal.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace

from onethrone.checker.text.vocabulary import RAFT
from onethrone.harness.systems.logs.log_formats import Record, ServerNames, Symptom, SymptomKind
from onethrone.harness.systems.logs.log_parsing import (
    LINE_MAX,
    TRACKED_PEERS_MAX,
    SymptomLimiter,
    failure_kind,
    go_duration_s,
    signature_of,
)
from onethrone.plugins.etcd.log import BECAME, ID, LOST, EtcdReader, text_field
from onethrone.systems import (
    GrantedEpoch,
    HostTime,
    ProcessStarted,
    ProcessStopped,
    ReportedError,
    ServerReport,
    StateReport,
    UnreadableLine,
)

SHUTDOWN_NS = 30 * 10**9
"""Maximum time that a shutdown takes. Later lines are from a process whose start is missing in the log."""

_WRITER = re.compile(
    rf"({ID}) (?:became |is starting a new election|\[(?:term|logterm|quorum|q)\b|received Msg|has received "
    r"|switched to configuration|stepped down to follower|no leader at term)"
    rf"|raft\.node: ({ID}) |newRaft ({ID}) |(?:re)?starting member ({ID}) in cluster"
)
_OWN_MESSAGE = re.compile(
    r"starting an etcd server|etcd Version: |.{0,40}TCP streaming connection with |peer .{0,17}became "
)
_OWN_CONTEXT = re.compile(r"\b(?:etcdserver|etcdmain|rafthttp|mvcc)\b")
_VOTE = re.compile(rf"{ID} \[logterm: .{{0,80}}\] cast MsgVote for ({ID}) .{{0,80}} at term (\d{{1,18}})$")
_AT_TERM = re.compile(r" at term (\d{1,20})$")
_TIMEOUT = re.compile(r"starting an etcd server$|election = (\d{1,9}ms)$")
_SIGNAL = re.compile(r"received (?:signal; shutting down|\w+ signal, shutting down)")
_MEMBER_STARTS = re.compile(rf"(?:re)?starting (?:local member$|member {ID} in cluster (?P<cluster>{ID}))")
_NO_DATA = re.compile(rf"{ID} became follower at term [01]$")
"""Matches a start without data. A new member begins in term 0, and one restored from a snapshot in term 1."""
_OWN_NAME = re.compile(r"(?:published )?\{Name:(?P<name>\S+) ClientURLs:.*?(?: to cluster (?P<cluster>[0-9a-f]+))?$")
_ADDED = re.compile(rf"added member(?:$| (?P<id>{ID}) \[(?P<urls>.*?)\] to cluster (?P<cluster>{ID}))")
_MENTION = re.compile(
    rf"starting (?:remote peer$|peer ({ID})\.\.\.)"
    rf"|{ID} .{{0,80}}?(?:Vote request to|VoteResp(?: rejection)? from) ({ID}) "
)

_PEER_FAILED = re.compile(
    r"lost TCP streaming connection with remote peer|peer became inactive|prober detected unhealthy status"
    r"|failed to reach the peer URL"
    rf"|(?:lost the TCP streaming connection with peer|failed to (?:dial|read|write)|health check for peer) ({ID}) "
    rf"|peer ({ID}) became inactive|failed to reach the peerURL\(.*?\) of member ({ID}) "
)
_PEER_BACK = re.compile(rf"peer (?:({ID}) )?became active")
_PEER_FIELDS = ("remote-peer-id", "peer-id", "remote-member-id", "removed-remote-peer-id")
_REMOVED = re.compile(rf"removed member(?:$| ({ID}) from cluster)")
_WAS_REMOVED = "the member has been permanently removed from the cluster"
_ROUTINE = re.compile(r"(?:context|request) canceled(?! while waiting)|use of closed network conn|failed to find local")
"""Matches harmless errors: this server closed the connection, or the peer has not yet read its member list."""
_CONNECTION_ERROR = re.compile(rf"failed to (?:dial|read|write|find member) {ID} ")
"""Matches connection failures, which etcd logs as errors up to 3.4.

Every fault causes them, so they are not reported as errors.
"""
_TRANSFER = re.compile(rf"{ID} \[term \d+\] (?:starts to transfer leadership to|received MsgTimeoutNow from) ({ID})")
_LOST_QUORUM = re.compile(rf"{ID} stepped down to follower since quorum is not active")
_ONLY_A_LEADER = re.compile(
    rf"raft\.node: (?P<own>{ID}) (?:lost leader|changed leader from) (?P=own) |(?:leader )?failed to send out heartbeat"
    rf"|{ID} (?:stepped down to follower since|\[term \d+\] starts to transfer leadership)"
)
_DELAYS: dict[SymptomKind, tuple[re.Pattern[str], str]] = {
    "stall": (
        re.compile(r"(?:leader )?failed to send out heartbeat on time(?:.* timeout for ([\w.]+))?"),
        "exceeded-duration",
    ),
    "slow-disk": (re.compile(r"slow fdatasync|sync duration of ([\w.]+)"), "took"),
}
"""For each kind of delay: its message, which captures the duration in plain text, and the duration's JSON field."""


class EtcdFormat:
    """The log format of etcd, for `onethrone import`. Implements `LogFormat`."""

    name = title = run_as = "etcd"
    words = RAFT
    has_epochs = standing_leader = True

    def recognizes(self, record: Record) -> bool:
        """Returns True if a log record looks like etcd's, by its message or by the package that logged it."""
        if _writer(record) or _OWN_MESSAGE.match(record.message):
            return True
        return bool(_OWN_CONTEXT.search(record.context) or _OWN_CONTEXT.search(text_field(record, "caller")))

    def writer(self, record: Record) -> str | None:
        """Returns the ID of the member that wrote a record, or None if the record does not show it."""
        return _writer(record)

    def reader(self, identity: str) -> _Reader:
        """Returns a new reader for the log of the server named `identity`."""
        return _Reader(identity)


def _writer(record: Record) -> str | None:
    """Returns the ID of the member that wrote a record, from its message or its `local-member-id`, or None."""
    if match := _WRITER.match(record.message):
        return match[match.lastindex or 0]
    member = text_field(record, "local-member-id")
    return member if member not in ("", "0") else None


class _Reader:
    """Turns one etcd server's imported log into states, symptoms and names. Implements `MessageReader`."""

    def __init__(self, identity: str) -> None:
        self._identity = identity
        self._states = EtcdReader()
        self._names = _Names()
        self._symptoms = SymptomLimiter()
        self._term: str | None = None
        """The term of its last change of role."""
        self._state: StateReport | None = None
        self._timed_out = False
        """Whether it campaigns because its leader was silent."""
        self._asked_to_lead = self._led_at_signal = False
        self._lacks_quorum = self._has_had_leader = False
        self._timeout_s: float | None = None
        self._signal_ns: int | None = None

    def read(self, record: Record, at: HostTime) -> Iterator[ServerReport | Symptom | ServerNames]:
        """Yields the names, symptoms, starts, stops, errors and state changes in a record logged at the time `at`."""
        if self._may_be_truncated(record):
            yield UnreadableLine(record.line[:LINE_MAX], "the line may be truncated")
            return
        yield from self._names.read(record)
        if timeout := _TIMEOUT.match(record.message):
            self._timeout_s = go_duration_s(timeout[1] or text_field(record, "election-timeout"))
        if _ONLY_A_LEADER.match(record.message):
            yield Symptom(at, "led-before", record.message[:LINE_MAX])
        if _SIGNAL.match(record.message):
            self._signal_ns = at.wall_ns or 0
            self._led_at_signal = self._state is not None and self._state.role == "LEADING"
            yield ProcessStopped(at)
        stopping = self._is_stopping(record.message, at)
        symptom = self._election_symptom(record.message, at) or _removal_symptom(record, at)
        if symptom is None and not stopping:
            symptom = _symptom(record, at)
        if symptom is not None:
            if symptom.kind != "removed":  # each start replays old removals, which do not name current members
                yield from self._names.member(symptom.peer)
            yield from self._symptoms.report(symptom)
        if not _CONNECTION_ERROR.match(record.message):
            yield from self._reports(record, at, stopping)

    def _reports(self, record: Record, at: HostTime, stopping: bool) -> Iterator[ServerReport]:
        """Yields the vote, process start, error or state change in one record.

        `stopping` is True while the server shuts down. Its votes and most of its state changes are then left out.
        """
        if not stopping:
            yield from self._vote_report(record.message, at)
        led = self._state is not None and self._state.role == "LEADING"
        if led and _MEMBER_STARTS.match(record.message):  # the log lacks the banner
            led, self._state = False, None
            yield ProcessStarted(at)
        self._lacks_quorum |= bool(_LOST_QUORUM.match(record.message))
        for report in self._states.read(record, at):
            self._state = report if isinstance(report, StateReport) else self._state
            self._has_had_leader |= bool(self._state and self._state.leader)
            if isinstance(report, ProcessStarted):
                self._signal_ns = self._state = None
                yield report
            elif isinstance(report, ReportedError):
                text = ": ".join(filter(None, (record.message, text_field(record, "error"))))
                yield replace(report, signature=signature_of(text))  # without the ids of members
            elif isinstance(report, StateReport) and report.role == "LEADING":
                self._lacks_quorum = False
                yield replace(report, leader=self._identity)
            elif isinstance(report, StateReport) and led and not (stopping or report.deposed_by or self._lacks_quorum):
                # Raft always logs why a leader steps down. No reason was seen, so lines must be missing.
                yield replace(report, extra={**report.extra, "after_missing_lines": True})
            elif not stopping:
                yield report
            elif isinstance(report, StateReport) and report.leader and self._led_at_signal:
                yield from (report, ProcessStopped(at))  # it transferred its leadership during the shutdown

    def _vote_report(self, message: str, at: HostTime) -> Iterator[StateReport]:
        """Yields the current state with the vote in `message`, if there is one and the server knows no leader."""
        vote = _VOTE.match(message)
        if vote and self._state and self._state.leader is None:
            granted = GrantedEpoch(int(vote[2]), vote[1])  # a vote helps to align the two servers' clocks
            yield StateReport(at, self._state.role, epoch=self._state.epoch, granted=granted)

    def _may_be_truncated(self, record: Record) -> bool:
        """Returns True if a plain-text line ends in a term number that may have lost digits.

        A term that equals the term of the last role change is complete, as when a leader repeats the term of its
        campaign.
        """
        term = _AT_TERM.search(record.message) if record.maybe_cut and not record.fields else None
        return term is not None and term[1] != self._term

    def _is_stopping(self, message: str, at: HostTime) -> bool:
        """Returns True if the server is still shutting down after a signal.

        A restart or SHUTDOWN_NS ends that state.
        """
        if self._signal_ns is None:
            return False
        restarted = message.startswith("newRaft ") or _MEMBER_STARTS.match(message)
        if restarted or abs((at.wall_ns or 0) - self._signal_ns) > SHUTDOWN_NS:
            self._signal_ns = None
        return self._signal_ns is not None

    def _election_symptom(self, message: str, at: HostTime) -> Symptom | None:
        """Tracks role changes, and returns a symptom for a transfer, a leader timeout or a former leader, or None.

        Raft names the leader that a candidate gave up on only after the campaign has begun, so this needs the earlier
        lines.
        """
        if became := BECAME.match(message):
            self._term = became["term"]
            self._timed_out = became["role"].endswith("candidate") and not self._asked_to_lead
            self._asked_to_lead = False
        elif transfer := _TRANSFER.match(message):
            self._asked_to_lead = "MsgTimeoutNow" in message
            return Symptom(at, "transfer", message, transfer[1])
        elif self._timed_out and (lost := LOST.match(message)):
            longest_s = self._timeout_s and 2 * self._timeout_s  # Raft picks each timeout from this range
            return Symptom(at, "leader-timeout", message, lost["leader"], self._timeout_s, longest_s=longest_s)
        elif not self._has_had_leader and (lost := LOST.match(message)) and not _ONLY_A_LEADER.match(message):
            return Symptom(at, "led-before", message, lost["leader"])
        return None


def _removal_symptom(record: Record, at: HostTime) -> Symptom | None:
    """Returns a `removed` symptom if a record says that a peer or this server was removed from the cluster, or None."""
    if (removed := _REMOVED.match(record.message)) and (peer := _peer(record, removed)):
        return Symptom(at, "removed", record.message, peer)
    return Symptom(at, "removed", _WAS_REMOVED) if _WAS_REMOVED in record.line else None


def _symptom(record: Record, at: HostTime) -> Symptom | None:
    """Returns the symptom in a record, such as a failed peer, a lost quorum or a slow disk, or None if it has none."""
    message = record.message
    if failed := _PEER_FAILED.match(message):
        error = text_field(record, "error")
        line = f"{message}: {error}" if error else message
        return None if _ROUTINE.search(line) else Symptom(at, failure_kind(line), line, _peer(record, failed))
    if back := _PEER_BACK.match(message):
        return Symptom(at, "peer-back", message, _peer(record, back))
    if _LOST_QUORUM.match(message):
        return Symptom(at, "lost-quorum", message)
    if _NO_DATA.match(message):
        return Symptom(at, "no-data", message)
    for kind, (pattern, field) in _DELAYS.items():
        if delay := pattern.match(message):
            return Symptom(at, kind, message, duration_s=go_duration_s(delay[1] or text_field(record, field)))
    return None


def _peer(record: Record, match: re.Match[str]) -> str | None:
    """Returns the ID of the peer that a record is about, from the last group of `match` or a JSON field, or None."""
    if match.lastindex:
        return match[match.lastindex]
    return next(filter(None, (text_field(record, name) for name in _PEER_FIELDS)), None)


class _Names:
    """Links the member IDs in one server's log to member names.

    Peer URLs are used for the linking but are never reported, because an address may pass from one server to another.
    """

    def __init__(self) -> None:
        self._id: str | None = None
        self._has_name = False
        self._peers: set[str] = set()
        self._name_by_url: dict[str, str] = {}

    def read(self, record: Record) -> Iterator[ServerNames]:
        """Yields the member IDs and names, of this server or its peers, that a record reveals."""
        message, cluster = record.message, text_field(record, "cluster-id")
        if (member := _writer(record)) and member != self._id:
            self._id, self._has_name = member, False
            yield ServerNames((member,), is_self=True)
        if message.startswith(("starting an etcd server", "initial cluster = ")):
            members = (message.partition(" = ")[2] or text_field(record, "initial-cluster")).split(",")
            self._name_by_url = {url: name for name, _, url in (member.partition("=") for member in members)}
        elif (starts := _MEMBER_STARTS.match(message)) and member:
            yield ServerNames((member,), True, starts["cluster"] or cluster)
        elif message.startswith("published ") and self._id and not self._has_name:
            if own := _OWN_NAME.match(text_field(record, "local-member-attributes") or message):
                self._has_name = True  # a plain line has no id, so a second name may be another server's
                yield ServerNames(_member_names(own["name"], self._id), True, own["cluster"] or cluster)
        elif (added := _ADDED.match(message)) and (peer := added["id"] or text_field(record, "added-peer-id")):
            yield from self._added(peer, added["urls"] or record.fields.get("added-peer-peer-urls"))
        elif mention := _MENTION.match(message):
            yield from self.member(_peer(record, mention))

    def member(self, peer: str | None) -> Iterator[ServerNames]:
        """Yields a report of a peer's ID, if this is the first time that the log mentions that peer."""
        if peer and peer != self._id and peer not in self._peers and len(self._peers) < TRACKED_PEERS_MAX:
            self._peers.add(peer)
            yield ServerNames((peer,))

    def _added(self, peer: str, urls: object) -> Iterator[ServerNames]:
        """Yields the name and ID of an added member, if its first peer URL is listed in `initial-cluster`.

        Other additions are ignored, because a restart replays the addition of members that were removed long ago.
        """
        first = None
        if isinstance(urls, str):
            first = urls.split(" ")[0]
        elif isinstance(urls, list) and urls:
            first = urls[0]
        if name := self._name_by_url.get(str(first)):
            yield ServerNames(_member_names(name, peer))


def _member_names(name: str, member: str) -> tuple[str, ...]:
    """Returns (name, ID) for a member, or only its ID if it has no name. etcd calls every unnamed member "default"."""
    return (member,) if name in ("", "default") else (name, member)
