"""The messages between the servers of a run, reconstructed by replaying their journals.

    exchanged = exchange(Path("results/latest"))
    for message in exchanged.within(9_000_000_000, 9_500_000_000): ...
        ->  ReplayedMessage('n3', 'n1', 9012345678, 9014000120, 'LEADERINFO', 'LEADERINFO, epoch 4', ...)

A journal holds a server's inputs. Replaying it yields the server's effects, including each `Send`. The two ends of a
connection have different ids, and no journal says which ids belong together. They are matched as follows:

1.  The first message on an accepted connection (an introduction, or FOLLOWERINFO) identifies the peer. The other end
    is that peer's latest successful dial to this server and port that had already sent something and has matching
    traffic. TCP skips nothing, so what each end received must be a prefix of what the other end sent.
2.  So the k-th message received on a connection is the k-th that was sent on it, in each direction.  What was sent
    after the last that was received never arrived: lost with the connection, or the receiver stopped too early.
3.  Times are the run's: a server's own clock, mapped by the transitions that the history has (`server.ClockMap`).
    Where that puts an arrival before its sending, the arrival is moved to the sending.

A replay costs as much as running the servers, and cannot start in the middle. So the simulator passes each step to a
`MessageRecorder` as it happens, with its true time, and saves the result (`saved_messages`).

What cannot be known:

*   whether a message that never arrived had left its host.  Its bytes may have waited in a buffer; and what a server
    asked for in its last input before a crash may not have been done at all;
*   which of two dials within a few milliseconds, with the same content, became which connection (about one message in a
    thousand under heavy chaos, most of them introductions), also where a link held both up and delivered them together;
*   when a message that arrived was on the wire: only when the core asked for it, and when the other core got it;
*   between transitions, how a skewed clock ran: times there may be off by as much as the skew.  The order in which
    one server sent and received messages is always right (`sent_line`, `received_line`);
*   the messages from and to a server without a journal (ZooKeeper's, or one whose journal was lost).  They are omitted,
    never shown as lost, and `notes` mentions that.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from onethrone.checker.text.plural import plural
from onethrone.harness import UsageError
from onethrone.harness.replay.run import journals, read_history
from onethrone.harness.replay.server import JOURNAL, ClockMap, RecordedTransitions, ReplayedStep, replay_host
from onethrone.node.agent.journal import JournalStep
from onethrone.node.protocol import describe
from onethrone.node.protocol.events import Accepted, Connected, Dial, Effect, Event, Lost, Received, Send
from onethrone.node.wire import packets
from onethrone.node.wire.frames import WireError
from onethrone.node.wire.messages import (
    FOLLOWERINFO,
    OBSERVERINFO,
    PACKET_NAMES,
    InitialMessage,
    Notification,
    QuorumPacket,
)
from onethrone.node.wire.messages import Message as WireMessage

VOTE, INTRODUCTION, SNAPSHOT = "vote", "introduction", "snapshot"
"""Values of `ReplayedMessage.kind`. For a quorum packet, the kind is its name, such as "LEADERINFO"."""
JOURNALS_BYTES_MAX = 64_000_000
"""Maximum size of a run's journals together. Replaying an input of 200 bytes takes about 0.1 ms."""
RECORDED_INPUTS_MAX = 500_000
"""The same limit for a `MessageRecorder`, as a number of inputs."""
_MAPPING_NS = 2_000_000
"""How much later than its acceptance a dial may appear, because mapping the clocks has errors."""
_SKEW_NS = 2_000_000_000
"""The same tolerance for a skewed clock. It applies only if no dial matches within `_MAPPING_NS`."""
_DIALS_TRIED = 200
_FOREVER = 1 << 62


class RefusedDial(NamedTuple):
    """A dial that never became a connection."""

    at_ns: int
    """When the dialing server learned it, in nanoseconds since the run began."""
    sender: str
    receiver: str
    port: str
    reason: str


class ReplayedMessage(NamedTuple):
    """One message between two servers. Times are in nanoseconds since the run began."""

    sender: str
    receiver: str
    sent_ns: int
    received_ns: int | None
    """When the message arrived, or None if it never did."""
    kind: str
    text: str
    """The content, as `node.protocol.describe.message` formats it."""
    label: str
    """The same in two or three words."""
    port: str
    """`node.wire.messages.ELECTION` or QUORUM: whose connection it traveled on."""
    sent_line: int
    """The line of the sender's journal that made it send this.  One line may send several, in the order given here."""
    received_line: int | None


@dataclass
class Exchange:
    """All messages of a run, in the order of sending, with notes on what is missing."""

    hosts: list[str]
    """The hosts whose journals were read."""
    notes: list[str] = field(default_factory=list)
    rows: list[tuple[int, int, int, int, int, str, int, int]] = field(default_factory=list)
    """sent, received or -1, sender, receiver, index in `descriptions`, port, line of sending, line of receiving or 0.
    """
    descriptions: list[tuple[str, str, str]] = field(default_factory=list)
    """The distinct (kind, text, label) of all messages."""
    refusals: list[RefusedDial] = field(default_factory=list)
    """Dials that failed, by time."""

    def __len__(self) -> int:
        return len(self.rows)

    def __iter__(self) -> Iterator[ReplayedMessage]:
        return self.within(-_FOREVER, _FOREVER)

    def within(self, since_ns: int, until_ns: int) -> Iterator[ReplayedMessage]:
        """Yields the messages that were in flight at any time from `since_ns` to `until_ns`, inclusive."""
        for sent, received, source, target, description, port, sent_line, received_line in self.rows:
            if sent > until_ns:
                return
            if max(sent, received) >= since_ns:
                yield ReplayedMessage(
                    self.hosts[source],
                    self.hosts[target],
                    sent,
                    received if received >= 0 else None,
                    *self.descriptions[description],
                    port,
                    sent_line,
                    received_line or None,
                )


def exchange(run: Path) -> Exchange:
    """Reconstructs all messages between the servers of a run by replaying their journals.

    A journal that replays differently is used up to its first difference, with a note. Raises UsageError if the run has
    no journals, if they are too large, or if it has no history to take times from.
    """
    hosts = journals(run)
    size = sum((run / host / JOURNAL).stat().st_size for host in hosts)
    if size > JOURNALS_BYTES_MAX:
        raise UsageError(
            f"the journals are too large ({size // 1_000_000} MB) to reconstruct the messages between servers",
            where=str(run),
            remedy=f"The limit is {JOURNALS_BYTES_MAX // 1_000_000} MB. "
            "To read a single journal of any size, use `onethrone replay RUN --server HOST`.",
        )
    history, ensemble, states, complete, _ = read_history(run)
    if history is None:
        raise UsageError("the run has no history, so the times of its messages are unknown", where=str(run))
    result = Exchange(hosts)
    names = {about.get("sid", -1): host for host, about in ensemble.items()}
    descriptions: dict[tuple[str, str, str], int] = {}
    ends: list[_ConnectionEnd] = []
    known_until: dict[str, int] = {}
    for host in hosts:
        tracker = _ConnectionTracker(host, names, descriptions)
        replayed = replay_host(
            run, host, [RecordedTransitions("history.jsonl", states.get(host, []), holes=not complete)], None, tracker
        )
        tracker.to_run_time(replayed.times)
        ends += tracker.ends
        known_until[host] = _FOREVER
        if replayed.damage or replayed.difference is not None:
            known_until[host] = replayed.times.at(tracker.line, tracker.now) or 0
            reason = replayed.damage or f"line {tracker.line + 1} of its journal replays differently"
            tracker.mark_truncated()
            result.notes.append(f"{host}'s messages are known only up to {known_until[host] / 1e9:.3f} s: {reason}")
    silent = [host for host in ensemble if host not in hosts]
    if silent:
        result.notes.append(f"no journal for {', '.join(silent)}, so messages to and from there are not shown")
    result.descriptions = list(descriptions)
    _match_messages(result, ends, known_until)
    return result


class MessageRecorder:
    """Collects the messages of servers while they run. `names` has each server's host, by its sid."""

    def __init__(self, names: dict[int, str]) -> None:
        self._descriptions: dict[tuple[str, str, str], int] = {}
        self._trackers = {host: _ConnectionTracker(host, names, self._descriptions) for host in names.values()}
        self._inputs = 0

    def record(self, host: str, time_ns: int, event: Event | None, effects: Sequence[Effect]) -> None:
        """Records the next input in a server's journal, at this time of the run. `event` is None for a start."""
        self._inputs += 1
        if self._inputs <= RECORDED_INPUTS_MAX:
            self._trackers[host].record(time_ns, event, effects)

    def exchange(self) -> Exchange | None:
        """Returns all messages so far, or None if there were too many to keep."""
        if self._inputs > RECORDED_INPUTS_MAX:
            return None
        result = Exchange(list(self._trackers), descriptions=list(self._descriptions))
        ends = [end for tracker in self._trackers.values() for end in tracker.ends]
        _match_messages(result, ends, dict.fromkeys(result.hosts, _FOREVER))
        return result


# ---- one server's ends of its connections ----------------------------------------------------------------------------


class _MessageColumns:
    """The messages of one direction of a connection, as one end saw them, in parallel arrays."""

    __slots__ = ("descriptions", "fingerprints", "lines", "times")

    def __init__(self) -> None:
        self.times, self.lines, self.descriptions, self.fingerprints = array("q"), array("L"), array("L"), array("q")

    def add(self, now: int, line: int, message: WireMessage) -> None:
        """Appends a message's time, journal line and fingerprint. Only the sender also keeps its description."""
        self.times.append(now)
        self.lines.append(line)
        self.fingerprints.append(_fingerprint(message))

    def begins_with(self, other: _MessageColumns, is_truncated: bool) -> bool:
        """Returns True if `other`'s messages are a prefix of these. If our journal `is_truncated`, it may be longer."""
        both = min(len(self.fingerprints), len(other.fingerprints)) if is_truncated else len(other.fingerprints)
        return self.fingerprints[:both] == other.fingerprints[:both]


@dataclass(slots=True)
class _ConnectionEnd:
    """One end of a connection, in one server process."""

    host: str
    peer: str
    """The host that was dialed, or that introduced itself; "" if none has yet."""
    port: str
    since: int
    line: int
    dialed: bool
    up: bool
    known: bool = True
    """Whether the run times of this process are known."""
    is_truncated: bool = False
    """Whether it was still open at the last line that could be replayed."""
    refused: tuple[int, int, str] | None = None
    """For a dial that failed: the time, the journal line and the reason."""
    sent: _MessageColumns = field(default_factory=_MessageColumns)
    received: _MessageColumns = field(default_factory=_MessageColumns)

    @property
    def first_sent_at(self) -> int:
        """The time of the first message sent, or of the connection's start if none was sent."""
        return self.sent.times[0] if self.sent.times else self.since


class _ConnectionTracker:
    """Receives every replayed step of one server, and records the traffic of its connections."""

    def __init__(self, host: str, names: dict[int, str], descriptions: dict[tuple[str, str, str], int]) -> None:
        self.host = host
        self.ends: list[_ConnectionEnd] = []
        self.line = self.now = 0
        self._names, self._descriptions = names, descriptions
        self._open: dict[int, _ConnectionEnd] = {}

    def __call__(self, step: ReplayedStep) -> None:
        """Records the connections and messages in one replayed step."""
        self.record(step.entry.now, step.entry.event if isinstance(step.entry, JournalStep) else None, step.effects)

    def record(self, now: int, event: Event | None, effects: Sequence[Effect]) -> None:
        """Records the connections and messages of the server's next input. `event` is None for a start."""
        self.now = now
        line = self.line = self.line + 1
        if event is None:
            self._open = {}
        elif isinstance(event, Accepted):
            self._begin(event.conn, _ConnectionEnd(self.host, "", event.port, now, line, dialed=False, up=True))
        elif isinstance(event, Connected) and event.conn in self._open:
            self._open[event.conn].up = True
        elif isinstance(event, Lost) and event.conn in self._open:
            end = self._open[event.conn]
            if end.dialed and not end.up:
                end.refused = (now, line, event.reason)
        elif isinstance(event, Received) and event.conn in self._open:
            end = self._open[event.conn]
            end.received.add(now, line, event.message)
            end.peer = end.peer or self._names.get(_introduced_sid(event.message), "")
        for effect in effects:
            if isinstance(effect, Dial):
                peer = self._names.get(effect.sid, "")
                self._begin(effect.conn, _ConnectionEnd(self.host, peer, effect.port, now, line, dialed=True, up=False))
            elif isinstance(effect, Send) and effect.conn in self._open:
                sent = self._open[effect.conn].sent
                sent.add(now, line, effect.message)
                sent.descriptions.append(self._description_index(effect.message))

    def _begin(self, conn: int, end: _ConnectionEnd) -> None:
        """Starts to track a new connection end under the id `conn`."""
        self._open[conn] = end
        self.ends.append(end)

    def _description_index(self, message: WireMessage) -> int:
        """Returns the index of a message's description in the shared table, adding it if it is new."""
        description = (_message_kind(message), describe.message(message), describe.label(message))
        return self._descriptions.setdefault(description, len(self._descriptions))

    def mark_truncated(self) -> None:
        """Marks all open connections as incomplete, because the rest of the journal could not be replayed."""
        for end in self._open.values():
            end.is_truncated = True

    def to_run_time(self, times: ClockMap) -> None:
        """Converts all recorded times from the server's clock to nanoseconds since the run began."""
        for end in self.ends:
            since = times.at(end.line, end.since)
            if since is None:
                end.known = False  # a process that the history does not mention
                continue
            end.since = since
            if end.refused is not None:
                at, line, reason = end.refused
                end.refused = (times.at(line, at) or 0, line, reason)
            for column in (end.sent, end.received):
                for k, (line, now) in enumerate(zip(column.lines, column.times, strict=True)):
                    column.times[k] = times.at(line, now) or 0


def _message_kind(message: WireMessage) -> str:
    """Returns a quorum packet's name, or "vote", "introduction" or "snapshot" for other messages."""
    if isinstance(message, QuorumPacket):
        return PACKET_NAMES.get(message.type, f"packet of type {message.type}")
    if isinstance(message, Notification):
        return VOTE
    return INTRODUCTION if isinstance(message, InitialMessage) else SNAPSHOT


def _fingerprint(message: WireMessage) -> int:
    """Returns a hash of a message that is equal at both ends. It hashes only integers, which no process randomizes."""
    if isinstance(message, Notification):
        return hash((0, message.state, message.leader, message.zxid, message.round, message.peer_epoch))
    if isinstance(message, QuorumPacket):
        return hash((1, message.type, message.zxid))
    return hash((2, message.sid)) if isinstance(message, InitialMessage) else hash((3, message.zxid))


def _introduced_sid(message: WireMessage) -> int:
    """Returns the sid of the server that introduces itself with this message, or -1 for other messages."""
    if isinstance(message, InitialMessage):
        return message.sid
    if isinstance(message, QuorumPacket) and message.type in (FOLLOWERINFO, OBSERVERINFO) and message.data:
        try:
            return packets.decode_learner_info(message.data).sid
        except WireError:
            return -1
    return -1


# ---- both ends of a connection ---------------------------------------------------------------------------------------


def _match_messages(result: Exchange, ends: list[_ConnectionEnd], known_until: dict[str, int]) -> None:
    """Pairs sent with received messages, and fills `result` with the rows, the refused dials and a note on omissions.

    `known_until` is the run time in ns up to which each host's journal could be replayed.
    """
    host_index = {host: n for n, host in enumerate(result.hosts)}
    unknown = 0

    def pair(source: _ConnectionEnd, receiver: str, target: _ConnectionEnd | None) -> None:
        """Adds a row for each message that `source` sent, with its arrival at `target` (None if unmatched)."""
        nonlocal unknown
        sent, received = source.sent, target.received if target is not None else _MessageColumns()
        arrived = len(received.times)
        if receiver not in host_index or not source.known or (target is not None and not target.known):
            unknown += len(sent.times)
            return
        for k, at in enumerate(sent.times):
            if k < arrived:
                when, line = max(at, received.times[k]), received.lines[k]
            elif (target is not None and target.is_truncated) or at > known_until[receiver] - _SKEW_NS:
                unknown += 1
                continue
            else:
                when, line = -1, 0
            row = (
                at,
                when,
                host_index[source.host],
                host_index[receiver],
                sent.descriptions[k],
                source.port,
                sent.lines[k],
                line,
            )
            result.rows.append(row)

    for source, receiver, target in _directions(ends):
        pair(source, receiver, target)
    result.rows.sort(key=lambda row: (row[0], row[2], row[6]))
    result.refusals = sorted(
        RefusedDial(end.refused[0], end.host, end.peer, end.port, end.refused[2])
        for end in ends
        if end.refused is not None and end.known and end.peer
    )
    if unknown:
        omitted = plural(unknown, "message is", "messages are")
        result.notes.append(f"{omitted} not shown, because delivery is unknown")


def _directions(ends: list[_ConnectionEnd]) -> Iterator[tuple[_ConnectionEnd, str, _ConnectionEnd | None]]:
    """Yields each direction of each connection: the sending end, the receiving host, and its end, if known."""
    dials: dict[tuple[str, str], list[_ConnectionEnd]] = {}
    for end in sorted((end for end in ends if end.dialed), key=lambda end: end.since):
        dials.setdefault((end.port, end.peer), []).append(end)
    for accepted in sorted((end for end in ends if not end.dialed), key=lambda end: end.since):
        candidates = dials.get((accepted.port, accepted.host), [])
        dial = _dial_of(accepted, candidates)
        if dial is None:
            yield accepted, accepted.peer, None
        else:
            candidates.remove(dial)
            yield dial, accepted.host, accepted
            yield accepted, dial.host, dial
    for unmatched in dials.values():
        for dial in unmatched:
            yield dial, dial.peer, None


def _dial_of(accepted: _ConnectionEnd, dials: list[_ConnectionEnd]) -> _ConnectionEnd | None:
    """Returns the dialing end that belongs to an accepted connection, or None if no dial matches.

    This is the peer's latest successful dial that had already sent something and whose traffic matches in both
    directions. A later dial is used only as a fallback for clock skew. `dials` are the unmatched dials, in time order.
    """
    later: _ConnectionEnd | None = None
    tried = 0
    for dial in reversed(dials):
        if (
            not dial.up
            or dial.host == accepted.host
            or (accepted.peer and dial.host != accepted.peer)
            or dial.first_sent_at > accepted.since + _SKEW_NS
        ):
            continue
        tried += 1
        if dial.sent.begins_with(accepted.received, dial.is_truncated) and accepted.sent.begins_with(
            dial.received, accepted.is_truncated
        ):
            if dial.first_sent_at <= accepted.since + _MAPPING_NS:
                return dial
            later = dial
        if tried == _DIALS_TRIED:
            break
    return later
