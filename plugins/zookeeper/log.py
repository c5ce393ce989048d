"""Parses the log of Apache ZooKeeper, 3.4 to 3.9.

ZooKeeper has no API that reports its state changes, but it logs them. At the log levels that a run sets, the log
has everything that a `state` op holds (protocol section 8):

========================================  =============================================================================
line                                      meaning
========================================  =============================================================================
`Peer state changed: leading - discovery` role and phase; the bare `leading` and `following`: that it was elected
`Starting quorum peer, myid=1`            a new process: the op `started`, without its process id
`Notification: my state:...; n.sid:S, ..` S's vote; our own loops back too, and gives our round, our vote and, while the
                                          vote is for ourselves, our current epoch and last zxid
`i UNKNOWN17 300000000 null`              Learner: LEADERINFO came, hence the epoch (ZooKeeper's trace has no name for
                                          17); it is accepted, on disk, at the next `following - synchronization`, which
                                          comes up to 41 ms later: a kill between the two leaves the old epoch
`i NEWLEADER 300000000 null`              Learner: what is the current epoch at the next `following - synchronization`
`o NEWLEADER 300000000 null`              LearnerHandler: the epoch that we lead, once our phase is synchronization
`Synchronizing with Learner sid: N ...`   N's epoch ack was in the quorum, with its last zxid (not its epoch)
`Received NEWLEADER-ACK message from N`   N's ack
`Have quorum of supporters, sids: [[1]]`  broadcast begins, with the acks that made the quorum
`Shutdown called. For the reason R`       why a leader ended; a follower's reason is its exception's first line
========================================  =============================================================================

A process first reports when it casts its first vote, because only then can it take part. The JVM may boot for up to ten
seconds before that. An observer does not send itself a vote, so it first reports when it gets a role.

Unknown values are null, such as the accepted epoch between a start and the first LEADERINFO. The epochs in other
servers' acks are unknown too: the evidence has their zxids in `acked_zxids`, and only our own pair in `epoch_acks`.
`established` becomes true as soon as three conditions hold: the phase is synchronization (ZooKeeper enters it
when a quorum has acknowledged the epoch), the epoch is known, and the acks of a quorum of voters (or `Have quorum`)
were logged.  Threads log in any order, so this is up to some milliseconds after the fact.

A leader's threads (`LearnerHandler-/address:port` and `Sender-/address:port`) outlive its leadership.  So we ignore
lines from a connection of the previous leadership, and a NEWLEADER whose epoch is not above every epoch that this
server has led.  `Have quorum` comes from the leader's own thread, and always counts.

Membership changes. When its own role or its leader changes, a server takes its next role without an election.  The
line about that still has the phase of the old role, as in `leading - broadcast` before it has led at all.  So the first
role after a logged end of the last one is in discovery, whatever its line says.

Votes.  A server grants an epoch when it raises its accepted epoch to it.  It may acknowledge the same epoch again, even
to another leader; that counts towards no quorum, but the log looks the same.  So `granted` needs an epoch above the one
that is known to be on disk.  That one is known after each acceptance, and after `acceptedEpoch not found!`, which a
server logs when it is new or has lost the file.  It is unknown wherever the server may have written an epoch without
logging it: after a start, after an unreadable line, and after a role that ended before an epoch was accepted.

Layouts.  `parse_record` takes a line apart, and we need its message, its thread and the class that logged it, without
the package and inner classes.  `tests/plugins/zookeeper/logs/` has samples.  Up to 3.5.9 the log has no phases,
only `FOLLOWING`, so a follower's phase is unknown.  Without the TRACE lines its epoch is unknown.

A kill can truncate a line, and the next process appends to it.  Such a line has a second time and level inside.  It is
unreadable: we cannot tell which process wrote which part.  So is a line whose message quotes a log (a client may choose
a znode's path).  In either case we use nothing from it.

Time. A line has the JVM's wall clock time, rounded down to a millisecond. The report's `wall_ns` is the middle of that
millisecond, and its `error_ns` is half a millisecond. The code that converts host time to run time adds its own error.
During a clock fault, `wall_ns` comes from the skewed clock, and the only reliable limit is when the line was read.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from onethrone.checker.model.quorums import Quorum
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.logs.log_parsing import ErrorLimiter, sample_line, without_numbers
from onethrone.harness.systems.zookeeper_protocol.settings import ZooKeeperSettings
from onethrone.systems import (
    Ensemble,
    GrantedEpoch,
    HostTime,
    ProcessStarted,
    Record,
    ReportedError,
    Role,
    ServerReport,
    StateReport,
    UnreadableLine,
)

LOG = "server.log"
CONTEXT_MAX = 400
"""Maximum number of characters of a line's thread and class."""
DEFAULT_LAYOUT = "%d{ISO8601} [myid:%X{myid}] - %-5p [%t:%C{1}@%L] - %m%n"

_TIME = r"\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d[,.]\d{3}"
_ROLE_LINE = re.compile(r"\b(?:LOOKING|FOLLOWING|LEADING|OBSERVING)\b")
_NESTED_LINE = re.compile(
    rf"{_TIME}(?:(?: \[myid:\d*\])? - +[A-Z]+ +\[|\]? (?:TRACE|DEBUG|INFO|WARN|ERROR|FATAL) )",
)
"""Matches the start of a log line. Inside another line, it shows that the line is corrupted."""
_CLASS = re.compile(r"(?:^|[\s:(.\[])([A-Z][a-z]\w*|[A-Z]+[a-z]\w*)(?:\$[\w$]+)?(?:[@:]\d+)?(?=[\])]?:?(?:\s|$))")
_THREAD_NAMED_LAST = re.compile(r"\) \[.*")
_CONNECTION = re.compile(r"(?:LearnerHandler|Sender)-([^\s@]*:\d+)\b")
_TRACE_LINE = re.compile(r"\s|$|at |Caused by|\.\.\. |[\w.$]*(?:Error|Exception)(?::|$)")
_TRACE_FIELDS = ("error.stack_trace", "stack_trace", "stacktrace", "exception")
_SID, _LONG = r"-?\d{1,19}", "0x[0-9a-f]{1,16}"
_NOTIFICATION = re.compile(
    rf"Notification: my state:(?P<mine>[A-Z]+); n\.sid:(?P<sid>{_SID}), n\.state:(?P<state>[A-Z]+), "
    rf"n\.leader:(?P<leader>{_SID}), n\.round:(?P<round>{_LONG}), n\.peerEpoch:(?P<epoch>{_LONG}), "
    rf"n\.zxid:(?P<zxid>{_LONG})"
)
_NOTIFICATION_TO_3_5 = re.compile(
    rf"Notification: (?:\w+ \(message format version\), )?(?P<leader>{_SID}) \(n\.leader\), "
    rf"(?P<zxid>{_LONG}) \(n\.zxid\), (?P<round>{_LONG}) \(n\.round\), (?P<state>[A-Z]+) \(n\.state\), "
    rf"(?P<sid>{_SID}) \(n\.sid\), (?P<epoch>{_LONG}) \(n\.peerE[Pp]och\),? (?P<mine>[A-Z]+) \(my state\)"
)
_PEER_STATE = re.compile(
    r"Peer state changed: (?P<role>looking|following|leading|observing)"
    r"(?: - (?P<phase>discovery|synchronization|broadcast))?(?: - \w+)?$"
)
"""The last word is the mode of a synchronization, such as `diff`.  One that failed leaves it behind in later states."""
_PACKET = re.compile(r"(?P<direction>[io]) (?P<type>\w+) (?P<zxid>[0-9a-f]{1,16}) ")
_REPLICATION_LINE = re.compile(
    rf"{_TIME} \[myid:\d*\] - TRACE (?P<context>\[[^ ]*:(?P<source>Learner|LearnerHandler)\]) - "
    r"(?P<message>[io] (?:PROPOSAL|ACK|COMMIT|REQUEST) [0-9a-f]{1,16} null)"
)
"""A packet that replicates a write, in the layout of our own logging configuration."""
_SYNCHRONIZING = re.compile(
    r"Synchronizing with (?:Learner|Follower) sid: (?P<sid>\d{1,19}) .*peerLastZxid=(?P<zxid>0x[0-9a-f]{1,16})"
)
_ACK = re.compile(r"Received NEWLEADER-ACK message from (-?\d{1,19})$")
QUORUM = re.compile(
    r"Have quorum of supporters(?:, sids: \[(?P<sids>[\[\], \d]{0,999})\])?; .*zxid: (?P<zxid>0x[0-9a-f]{1,16})\b"
)
_CONNECTED = re.compile(r"Successfully connected to leader, using address: (?P<name>[^/]*)/(?P<address>.+)")
VERSION = re.compile(r"Server environment:zookeeper\.version=(\d+\.\d+\.\d+)")
_LOADED = re.compile(r"Snapshot loaded in \d+ ms, highest zxid is (?P<zxid>0x[0-9a-f]{1,16})")
_NO_FILE = re.compile(r"acceptedEpoch not found! Creating with a reasonable default of (?P<epoch>\d{1,19})\.")
ROLES: dict[str, Role] = {
    "looking": "LOOKING",
    "following": "FOLLOWING",
    "leading": "LEADING",
    "observing": "OBSERVING",
}
_ROLE_LOST = ("Exception when following the leader", "Exception when observing the leader", "Unexpected exception")


class ZooKeeperLog:
    """Parses the log of a run's server, whose ensemble is known."""

    path = LOG

    def __init__(self, settings: ZooKeeperSettings, ensemble: Ensemble, host: str) -> None:
        nodes = ensemble.nodes
        sid_by_address = {node.name or f"{node.address}:{settings.quorum_port}": node.sid for node in nodes.values()}
        voters = {node.sid for node in nodes.values() if node.host not in ensemble.observers}
        weights = {nodes[host].sid: weight for host, weight in ensemble.weights.items()}
        quorum = Quorum(voters, [ensemble.sids(group) for group in ensemble.groups], weights)
        if ensemble.changes_members:  # the log does not say who votes, so we leave it to the server to count
            quorum = Quorum(())
        self._reader = ZooKeeperReader(nodes[host].sid, quorum, sid_by_address)
        self._follows_packet = False

    def parse(self, line: str) -> Iterator[ServerReport]:
        """Returns the reports for one log line."""
        # We need the TRACE level for the epochs, but it also logs a dozen lines for each write.  These take a shortcut,
        # or the controller falls behind.  The first of a series does not, since it may complete an error before it.
        packet = _REPLICATION_LINE.fullmatch(line)
        is_in_series = self._follows_packet
        self._follows_packet = packet is not None
        if packet and is_in_series:
            self._reader.read_replication(packet["source"], packet["message"], packet["context"])
            return iter(())
        record = parse_record(line)
        if record.time is None or not record.time.has_date or not record.time.has_year:
            return self._reader.read(record, HostTime())
        half_ns = record.time.resolution_ns // 2  # the JVM runs in UTC
        return self._reader.read(record, HostTime(wall_ns=record.time.ns + half_ns, error_ns=half_ns))


class ZooKeeperReader:
    """Reads one server's messages, across its restarts (protocol section 8).

    Args:
        sid: The server's id.
        quorum: The ensemble's quorum rule.  A server that is no voter in it is an observer.
        sid_by_address: The id of each server, by its DNS name, or else by the `address:port` at which it would lead.
    """

    def __init__(self, sid: int, quorum: Quorum[int], sid_by_address: Mapping[str, int]) -> None:
        self._sid = sid
        self._quorum = quorum
        self._sid_by_address = sid_by_address
        self._last_value: dict[str, Any] = {}
        self._errors = ErrorDetector()
        self._reset()

    def _reset(self) -> None:
        """Forgets all state of the previous process."""
        self._role: Role = "LOOKING"
        self._phase: str | None = "election"
        self._has_role = False
        self._role_ended = False
        self._round = 0
        self._vote: dict[str, int] | None = None
        self._votes: dict[int, dict[str, Any]] = {}
        self._leader: int | None = None
        self._accepted: int | None = None
        self._on_disk: int | None = None
        """The accepted epoch, or None if the disk may hold a higher one that was not logged."""
        self._granted: GrantedEpoch | None = None
        self._current: int | None = None
        self._last_zxid: int | None = None
        self._epoch: int | None = None
        self._pending_epoch: int | None = None
        self._previous_epoch = -1
        """The highest epoch of this process's earlier leaderships."""
        self._learners: set[str] = set()
        self._learners_before: set[str] = set()
        """The connections of this leadership and of the previous one, as address and port."""
        self._evidence: dict[str, Any] = {}
        self._acks: dict[str, int] = {}
        self._newleader_acks: set[int] = set()
        self._quorum_logged = False
        self._established = False
        self._own: list[int | None] = [None, None]
        self._reason = "the server started"
        self._exception_follows = False
        self._version: dict[str, str] = {}
        """The version that the server has logged, until a report has carried it."""

    def read(self, record: Record, at: HostTime) -> Iterator[ServerReport]:
        """Yields the errors, process starts and state changes in one log record, or reports it as unreadable."""
        if is_damaged(record):
            self._on_disk = None
            yield UnreadableLine(
                record.line,
                "another log line starts in the middle of this line: either it was truncated, or its message "
                "quotes a log",
            )
            return
        if is_entry(record):
            yield from self._read_entry(record, at)
        for text in trace_lines(record):
            if self._exception_follows and text.strip():
                self._reason += f": {text.strip()}"
                self._exception_follows = False
            if error := self._errors.continuation(text):
                yield error

    def read_replication(self, source: str, message: str, context: str) -> None:
        """Reads the trace line of a packet that replicates a write. It only updates the last zxid."""
        if source == "Learner":
            self._class_learner(message, context)
        else:
            self._class_learnerhandler(message, context)

    def _read_entry(self, record: Record, at: HostTime) -> Iterator[ServerReport]:
        """Reads the first line of a log entry. Yields the previous entry's error, and any start or new state."""
        self._exception_follows = False
        source, message = logging_class(record.context), record.message
        if error := self._errors.entry(at, (record.level or "").upper(), source, message, record.line):
            yield error
        if message.startswith("Starting quorum peer"):
            self._last_value = {}
            self._reset()
            yield ProcessStarted(at, {"sid": self._sid})
        elif self._apply(source, record) and (state := self._state(at)):
            yield state

    def _apply(self, source: str, record: Record) -> bool:
        """Passes a message to the `_class_*` method for the Java class `source`. Returns False if there is none."""
        rule = getattr(self, f"_class_{source.lower()}", None)
        if rule is not None:
            rule(record.message, record.context)
        return rule is not None

    def _state(self, at: HostTime) -> StateReport | None:
        """Returns a report of the current state, or None if there is nothing new to report."""
        value = self._value()
        if value is None:
            return None
        leader = None if self._leader is None else str(self._leader)
        serving = None if self._phase is None else self._phase == "broadcast"
        return StateReport(at, self._role, leader, self._epoch, self._established, serving, value, self._granted)

    # ---- one rule per class that logs ----------------------------------------------------------------------------

    def _class_zookeeperserver(self, message: str, context: str) -> None:
        """Handles a message from ZooKeeperServer, which logs the version."""
        if logged := VERSION.match(message):
            self._version = {"version": logged[1]}

    def _class_zkdatabase(self, message: str, context: str) -> None:
        """Handles a message from ZKDatabase, which logs the last zxid that it loaded from disk."""
        if loaded := _LOADED.match(message):
            self._last_zxid = _signed(loaded["zxid"])

    def _class_quorumpeer(self, message: str, context: str) -> None:
        """Handles a message from QuorumPeer: a change of role or phase, or a missing epoch file."""
        if message in _ROLE_LOST:
            self._role_lost(message)
        elif message == "LOOKING":
            self._looking()
        elif created := _NO_FILE.match(message):
            self._on_disk = int(created["epoch"])
        elif state := _PEER_STATE.match(message):
            if self._role_ended and "LOOKING" not in (self._role, ROLES[state["role"]]):
                self._reconfigured(ROLES[state["role"]])
            else:
                self._peer_state(ROLES[state["role"]], state["phase"] or "discovery")
        elif self._role == "LOOKING" and message in ("FOLLOWING", "LEADING", "OBSERVING"):
            self._peer_state(ROLES[message.lower()], None)  # up to 3.5.9; later versions have logged it already

    def _class_fastleaderelection(self, message: str, context: str) -> None:
        """Records the vote in a message from FastLeaderElection, if the server is in an election."""
        notification = notification_in(message)
        if notification is None or notification["mine"] != "LOOKING" or self._role != "LOOKING":
            return
        vote = {
            "leader": int(notification["leader"]),
            "zxid": _signed(notification["zxid"]),
            "round": _signed(notification["round"]),
        }
        vote["epoch"] = _signed(notification["epoch"])
        sid = int(notification["sid"])
        self._votes[sid] = {**vote, "state": notification["state"]}
        if sid == self._sid:
            self._round, self._vote = vote["round"], vote
            if vote["leader"] == sid:
                self._current, self._last_zxid = vote["epoch"], vote["zxid"]

    def _class_learner(self, message: str, context: str) -> None:
        """Handles a follower's or observer's message: finding or losing its leader, or a traced packet."""
        if message in _ROLE_LOST:
            self._role_lost(message)
        elif connected := _CONNECTED.match(message):
            sids = self._sid_by_address
            self._leader = sids.get(connected["name"], sids.get(connected["address"], self._leader))
        elif packet := _PACKET.match(message):
            zxid = _signed(packet["zxid"])
            if packet["type"] == "UNKNOWN17":
                self._epoch = zxid >> 32
            elif packet["type"] == "NEWLEADER":
                self._pending_epoch = zxid >> 32
                if self._phase is None:  # up to 3.5.9 no phase says that ACKEPOCH was sent
                    self._accept(self._pending_epoch)
            elif packet["type"] in ("PROPOSAL", "SNAP") and packet["direction"] == "i":
                self._last_zxid = zxid

    _class_follower = _class_observer = _class_learner  # the default layout names the calling class, not the logger

    def _class_learnerhandler(self, message: str, context: str) -> None:
        """Handles a leader's message about one follower: an ack, or a packet that the leader sent.

        Messages from connections of the previous leadership are ignored.
        """
        connection = connection_in(context)
        if connection in self._learners_before:
            return
        if connection:
            self._learners.add(connection)
        if synchronizing := _SYNCHRONIZING.match(message):
            self._acks[synchronizing["sid"]] = _signed(synchronizing["zxid"])
            if self._epoch is not None:
                self._lead(self._epoch)
        elif ack := _ACK.match(message):
            self._newleader_acks.add(int(ack[1]))
        elif (packet := _PACKET.match(message)) and packet["direction"] == "o" and self._role == "LEADING":
            epoch = _signed(packet["zxid"]) >> 32
            if packet["type"] == "NEWLEADER" and epoch > self._previous_epoch:
                self._lead(epoch)
            elif packet["type"] == "PROPOSAL":
                self._last_zxid = _signed(packet["zxid"])

    def _class_leader(self, message: str, context: str) -> None:
        """Handles a message from Leader: why it shut down, or that it has a quorum of supporters."""
        if message.startswith("Shutdown called. For the reason "):
            self._role_ended = True
            reason = message.removeprefix("Shutdown called. For the reason ")
            if reason != "Forcing shutdown" or not self._reason:  # it follows an exception, which says more
                self._reason = reason
        elif quorum := QUORUM.match(message):
            sids = {int(sid) for sid in re.findall(r"\d+", quorum["sids"] or "")}
            self._newleader_acks |= sids
            if self._phase:  # old releases log no phases
                self._phase = "synchronization"
            self._quorum_logged = True
            self._lead(_signed(quorum["zxid"]) >> 32)
            self._last_zxid = _signed(quorum["zxid"])

    # ---- transitions ---------------------------------------------------------------------------------------------

    def _role_lost(self, message: str) -> None:
        """Records that an exception ended the server's role. The next line is added to the reason."""
        self._reason = message
        self._exception_follows = self._role_ended = True

    def _reconfigured(self, role: Role) -> None:
        """Moves to a new role without an election, as happens after a membership change."""
        self._looking()
        self._peer_state(role, "discovery")
        self._reason = "the members changed"

    def _looking(self) -> None:
        """Moves to the role LOOKING, and clears the leader, epoch and acks of the previous role."""
        self._has_role, self._role_ended = True, False
        if self._role == "LEADING":
            self._previous_epoch = max(self._previous_epoch, self._epoch or 0)
            self._learners_before, self._learners = self._learners, set()
        if self._role != "LOOKING" and self._phase != "discovery" and self._epoch is None:
            self._accepted = self._current = None  # it took part in an epoch that was not logged
        if self._role != "LOOKING":
            self._role, self._votes = "LOOKING", {}
            if self._on_disk != self._epoch:
                self._on_disk = None
        self._phase, self._leader, self._epoch, self._pending_epoch = "election", None, None, None
        self._acks, self._newleader_acks = {}, set()
        self._quorum_logged = self._established = False

    def _peer_state(self, role: Role, phase: str | None) -> None:
        """Moves to this role and phase, and updates the epochs that they imply. `phase` is None if not logged."""
        if role == "LOOKING":
            self._looking()
            return
        if self._role == "LOOKING":
            self._elected(role)
        self._role, self._phase, self._has_role = role, phase, True
        if role == "LEADING":
            if phase == "synchronization" and self._epoch is not None:
                self._lead(self._epoch)
            elif phase == "broadcast":
                self._evidence = {"newleader_acks": sorted(self._newleader_acks)}
                self._reason = "a quorum acknowledged NEWLEADER"
            return
        if phase in ("synchronization", "broadcast") and self._epoch is not None:
            self._accept(self._epoch)  # ACKEPOCH was sent: it is on disk
        if phase == "synchronization" and self._pending_epoch is not None:
            self._current = self._pending_epoch
            self._reason = "NEWLEADER was acknowledged"
        elif phase == "broadcast":
            self._reason = "UPTODATE came"

    def _elected(self, role: str) -> None:
        """Ends an election with the server in `role`: infers the leader from the votes, and saves them as evidence."""
        leading = [v["leader"] for sid, v in self._votes.items() if v["state"] == "LEADING" and v["leader"] == sid]
        ours = None if self._vote is None else self._vote["leader"]
        if role == "LEADING":
            self._leader = self._sid
        elif ours is not None and self._quorum.is_quorum(sid for sid, v in self._votes.items() if v["leader"] == ours):
            self._leader = ours
        elif leading:
            self._leader = leading[-1]
        votes = {str(sid): v for sid, v in self._votes.items() if v["leader"] == self._leader}
        self._evidence = {
            "votes": {sid: {k: v[k] for k in ("round", "epoch", "zxid", "state")} for sid, v in votes.items()}
        }
        self._own = [self._current, self._last_zxid]
        self._reason = "a quorum voted so"

    def _accept(self, epoch: int) -> None:
        """Records that an epoch is accepted on disk. If it is certainly new, it counts as a vote for the leader."""
        if self._on_disk is not None and epoch > self._on_disk and self._leader is not None:
            self._granted = GrantedEpoch(epoch, str(self._leader))
        self._on_disk = self._accepted = max(epoch, self._accepted or 0)

    def _lead(self, epoch: int) -> None:
        """Records that the server leads this epoch, and marks it as established once a quorum has acknowledged it."""
        self._epoch = epoch
        self._accept(epoch)
        if self._phase not in ("synchronization", "broadcast") and not self._quorum_logged:
            return
        self._current = epoch
        acknowledged = (self._sid, *map(int, self._acks))
        if not self._established and (self._quorum_logged or self._quorum.is_quorum(acknowledged)):
            self._established = True
            self._evidence = {
                "votes": sorted(self._votes_for_us()),
                "epoch_acks": {str(self._sid): self._own},
                "acked_zxids": self._acks,
                "own": self._own,
                "electors": sorted(self._votes_for_us()),
            }
            self._reason = "a quorum acknowledged the epoch"

    def _votes_for_us(self) -> list[int]:
        """Returns the IDs of the servers whose latest vote is for this server."""
        return [sid for sid, vote in self._votes.items() if vote["leader"] == self._sid]

    def _value(self) -> dict[str, Any] | None:
        """Returns the value of a `state` op, and clears the pending evidence, reason and version.

        Returns None if only the last zxid has changed, or if the server does not take part in elections yet.
        """
        value = {
            "sid": self._sid,
            "role": self._role,
            "phase": self._phase,
            "round": self._round,
            "vote": self._vote,
            "leader": self._leader,
            "accepted_epoch": self._accepted,
            "current_epoch": self._current,
            "epoch": self._epoch,
            "established": self._established,
        }
        participates = self._vote is not None if self._sid in self._quorum.voters else self._has_role
        if value == self._last_value or not participates:
            return None
        self._last_value = dict(value)
        evidence, self._evidence = self._evidence, {}
        reason, self._reason = self._reason, ""
        version, self._version = self._version, {}
        return {**value, "last_zxid": self._last_zxid, "evidence": evidence, "reason": reason, **version}


def unknown_layout(lines: Sequence[str]) -> str | None:
    """Returns a sample line if these log lines have an unknown layout, or None if it is known or there are none.

    The latest lines about a role decide, since the layout may have changed.  The log of a quiet server has none, and
    then any line in a known layout is enough.
    """
    deciding = [line for line in lines if _ROLE_LINE.search(line)][-3:] or lines
    if any(map(_has_known_layout, deciding)):
        return None
    return sample_line(deciding) or None


def _has_known_layout(line: str) -> bool:
    """Returns True if the line has a timestamp, a level and a logging class that the parser can find."""
    record = parse_record(line)
    return record.time is not None and record.level is not None and bool(logging_class(record.context))


def is_entry(record: Record) -> bool:
    """Returns True if a record starts a log entry. The lines of a stack trace do not."""
    return bool(record.level or record.context) or (record.time is not None and not _TRACE_LINE.match(record.message))


def is_damaged(record: Record) -> bool:
    """Returns True if another log line starts in the middle of this record."""
    if record.fields:
        return False
    return _NESTED_LINE.search(record.line, 2 if record.line.startswith("[") else 1) is not None


def trace_lines(record: Record) -> Sequence[str]:
    """Returns the stack trace lines in a record: its own text if it continues an entry, or a field of its JSON."""
    if not record.fields:
        return () if is_entry(record) else (record.message,)
    traces = (trace for name in _TRACE_FIELDS if isinstance(trace := record.fields.get(name), str))
    return next(traces, "").splitlines()


@lru_cache(maxsize=1024)
def logging_class(context: str) -> str:
    """Returns the class that logged a line, without package and inner classes, or "" if the layout omits it.

    >>> logging_class("[myid:1] - [WorkerReceiver[myid=1]:o.a.z.s.q.FastLeaderElection$Messenger$WorkerReceiver@391]")
    'FastLeaderElection'
    >>> logging_class("(org.apache.zookeeper.server.quorum.Leader) [LearnerHandler-/10.0.0.2:40000]")
    'Leader'
    """
    classes: list[str] = _CLASS.findall(_THREAD_NAMED_LAST.sub(")", context[:CONTEXT_MAX]))
    return classes[-1] if classes else ""


def connection_in(context: str) -> str:
    """Returns the address and port of the follower that a leader's thread serves, or "" for any other thread."""
    match = _CONNECTION.search(context, 0, CONTEXT_MAX)
    return match[1] if match else ""


def notification_in(message: str) -> re.Match[str] | None:
    """Matches an election notification (a vote) in the wording of any release. Returns None for other messages."""
    return _NOTIFICATION.match(message) or _NOTIFICATION_TO_3_5.match(message)


def _signed(text: str) -> int:
    """Parses a 64-bit hexadecimal number in two's complement, which is how ZooKeeper prints longs."""
    number = int(text, 16)
    return number - (1 << 64) if number >= 1 << 63 else number


# ---- reported errors -------------------------------------------------------------------------------------------------

CORRUPTION_MESSAGES = (
    (re.compile(r"Current zxid \S+ is <= "), "write out of order"),
    (re.compile(r"\S+\(highestZxid\) > \S+\(next log\)"), "transaction out of order in the log at a start"),
    (re.compile(r"First digest mismatch on txn"), "digest mismatch"),
)
"""Messages that show data corruption, each with its error signature. The first is a WARN, and the others are ERRORs."""

_EXCEPTION = re.compile(r"(?:[\w$]+\.)+(?P<name>[\w$]*(?:Exception|Error))\b")
_FRAME = re.compile(r"\s*at (?:[\w.@-]+/)?org\.apache\.(?:zookeeper|jute)\.(?:\w+\.)*(?P<method>[\w$]+\.[\w$<>]+)\(")
_CAUSED_BY_FAULTS = re.compile(r"java\.(?:io|net|nio)\.|java\.lang\.InterruptedException|javax\.(?:net|management)\.")
"""Exceptions from lost connections, and the duplicate JMX registration that follows each of them."""
_SHUTDOWN = ("java.lang.Exception: shutdown ", "java.lang.Exception: changes proposed in reconfig")
"""Old releases log a stack trace whenever a server gives up its role, and all do when new members end that role."""
_CANNOT_LOAD = "Unable to load database on disk"
"""The I/O exception under this message comes from a damaged file, and explains why the server exits."""


@dataclass
class _Entry:
    """An entry of the log, which an exception may follow."""

    at: HostTime
    level: str
    source: str
    message: str
    line: str
    exception: str = ""
    harmless: bool = False


class ErrorDetector:
    """Finds the errors in a server's log.  An error is reported once the next line shows that it is complete.

    An entry of the log may be followed by an exception and its stack trace.  Faults break connections all the time, so
    I/O exceptions mean nothing.  These are reported:

    *   an entry with any other exception, such as a NullPointerException in synchronization (ZOOKEEPER-4394, 4409);
    *   any exception that keeps the server from loading its database (ZOOKEEPER-2332);
    *   an ERROR or FATAL entry that has no exception;
    *   the WARN entry about a transaction log that is written out of order.

    The *signature* is the exception and the innermost ZooKeeper method in its trace, a phrase for known corruption
    (`CORRUPTION_MESSAGES`), or else the logging class and its message, with N for every number.

    Example: the lines

        2026-12-01 16:10:11,704 [myid:2] - WARN  [QuorumPeer...:Learner] - Exception when following the leader
        java.lang.NullPointerException: Cannot read field "hdr" because "pif" is null
                at org.apache.zookeeper.server.quorum.Learner.syncWithLeader(Learner.java:655)

    have the signature `NullPointerException in Learner.syncWithLeader`.
    """

    def __init__(self) -> None:
        self._entry: _Entry | None = None
        self._errors = ErrorLimiter()

    def entry(self, at: HostTime, level: str, source: str, message: str, line: str) -> ReportedError | None:
        """Starts a new log entry. Returns the error in the previous entry, if it had one."""
        previous, self._entry = self._entry, _Entry(at, level, source, message, line)
        if previous is None or previous.harmless:
            return None
        if previous.exception:
            return self._report(previous, f"{previous.exception} in {previous.source}")
        corruption = next((phrase for pattern, phrase in CORRUPTION_MESSAGES if pattern.match(previous.message)), None)
        if corruption or previous.level in ("ERROR", "FATAL"):
            return self._report(previous, corruption or without_numbers(f"{previous.source}: {previous.message}"))
        return None

    def continuation(self, text: str) -> ReportedError | None:
        """Reads a stack trace line of the current entry. Returns an error at the first frame in ZooKeeper's code."""
        entry = self._entry
        if entry is None or entry.harmless:
            return None
        if not entry.exception:
            exception = _EXCEPTION.match(text)
            if exception is not None:
                entry.exception, entry.line = exception["name"], text
                if entry.message.startswith(_CANNOT_LOAD):
                    self._entry = None
                    entry.line = f"{_CANNOT_LOAD}: {text}"
                    return self._report(entry, f"{entry.exception} in loading the database")
                entry.harmless = _CAUSED_BY_FAULTS.match(text) is not None or text.startswith(_SHUTDOWN)
            return None
        frame = _FRAME.match(text)
        if frame is None:
            return None
        self._entry = None
        return self._report(entry, f"{entry.exception} in {frame['method']}")

    def _report(self, entry: _Entry, signature: str) -> ReportedError | None:
        """Returns the error report for an entry, or None if the limit on repeated errors suppresses it."""
        return next(iter(self._errors.report(entry.at, signature, entry.line)), None)
