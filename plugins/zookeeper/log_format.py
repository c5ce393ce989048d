"""Reads ZooKeeper logs from outside a run: at level INFO, from an unknown ensemble, and possibly only an excerpt.

The rules are the same as in `plugins.zookeeper.log`. What a run knows in advance is inferred from the log:

*   **The server's id** is in the names of its threads, in `[myid:2]`, and in a few messages.
*   **The voters** are the servers whose votes it has logged.  There may be more, so a leader counts as established only
    when it logs `Have quorum of supporters`.
*   **The role at the beginning of an excerpt** follows from the first line that implies one, such as `Notification time
    out`.  A leader whose epoch is older than the excerpt has `established` None.

A symptom is a WARN line, and the exception on the next line says how the connection failed.  A killed peer closes its
connections and then refuses new ones.  A paused or isolated peer lets them time out.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace

from onethrone.checker.model.quorums import Quorum
from onethrone.checker.text.vocabulary import ZAB
from onethrone.harness.systems.logs.log_formats import Record, ServerNames, Symptom, SymptomKind
from onethrone.harness.systems.logs.log_parsing import LINE_MAX, SymptomLimiter, failure_kind, trouble_in
from onethrone.plugins.zookeeper import log
from onethrone.systems import HostTime, ProcessStarted, Role, ServerReport, StateReport, UnreadableLine

SID_MAX = 2**31 - 1
"""A port scanner's first bytes are logged as the id of a server, which is then far above this."""
SERVERS_MAX = 255
"""Maximum number of servers whose votes are remembered."""
_UNKNOWN_SID = -1

_THREAD_ID = re.compile(r"\[myid=(\d{1,10})\]")
_MDC_ID = re.compile(r"myid[:=](\d{1,10})\b")
_MESSAGE_ID = re.compile(
    r"(?:Starting quorum peer, myid=|New election\. My id = +"
    r"|(?:Connection broken for id|Send worker leaving thread +id) -?\d+,? my id = )(\d{1,10})\b"
)
_OWN_MESSAGE = re.compile(
    r"(?:LOOKING|FOLLOWING|LEADING|OBSERVING)(?:$| - LEADER ELECTION TOOK)|Peer state changed: |Starting quorum peer"
    r"|Notification(?:: .*n\.leader| time out: )|New election\. My id|Have quorum of supporters|Cannot open channel to "
    r"|Exception when (?:following|observing) the leader|Connection broken for id |fsync-ing the write ahead log"
)
_OWN_CONTEXT = re.compile(r"myid[:=]|zookeeper\.server\.|o\.a\.z\.s\.|QuorumPeer|QuorumCnxManager|LearnerHandler")
_IMPLIED_ROLES: dict[Role, re.Pattern[str]] = {
    "LOOKING": re.compile(r"Notification time out: |New election\. My id"),
    "FOLLOWING": re.compile(r"FOLLOWING - LEADER ELECTION TOOK|Exception when following the leader"),
    "LEADING": re.compile(r"LEADING - LEADER ELECTION TOOK|Synchronizing with (?:Learner|Follower) sid"),
    "OBSERVING": re.compile(r"Exception when observing the leader"),
}
_RULES = re.compile(
    r"(?P<quorumpeer>Peer state changed: |(?:LOOKING|FOLLOWING|LEADING|OBSERVING)\b|Exception when \w+ the leader)"
    r"|(?P<fastleaderelection>Notification|New election)|(?P<leader>Shutdown called|Have quorum|Synchronizing with)"
    r"|(?P<learner>Set the current epoch)"
)
"""The class whose rule applies to a message.  A layout may omit the class, or abbreviate it."""
_OPENING = re.compile(r"LOOKING$|New election|Peer state changed: looking")
_LIMIT = re.compile(r"(tickTime|syncLimit) set to (\d{1,9})\b")
_CURRENT_EPOCH = re.compile(r"Set the current epoch to (\d{1,10})$")

_PEER_FAILED = re.compile(r"(?:Cannot open (?:secure )?channel to|Connection broken for id) (\d{1,19})\b")
_LEADER_FAILED = re.compile(r"Exception when (?:following|observing) the leader|Unexpected exception, tries=")
_LEARNER_FAILED = re.compile(r"Unexpected exception (?:causing shutdown while sock still open|in LearnerHandler)")
_PEERS_DOING = re.compile(r"javax?\.(?:io|net|nio)\.(?!.*Socket (?:is )?closed)")
"""An exception of a connection, unless the server closed that itself."""
_ROLE_FAILED = re.compile(r"Unexpected exception$|Exception when \w+ the leader")
_OWN_ERROR = re.compile(
    r"java\.io\.(?:IO|FileNotFound)Exception: (?!.*onnect)|java\.lang\.(?!Interrupted|Exception)\w+"
)
_LEARNER = re.compile(r"Follower sid: (\d{1,10}) ")
_LOST_QUORUM = re.compile(
    r"(?:Shutdown called\. For the reason |java\.lang\.Exception: shutdown Leader! reason: )"
    r"(?:Not sufficient followers|Only \d+ followers|Waiting for a quorum)"
    r"|java\.lang\.InterruptedException: Timeout while waiting for (?:epoch|NEWLEADER)"
)
_OLD_REASON = "java.lang.Exception: shutdown Leader! reason: "
_ONLY_A_LEADER = re.compile(r"Shutdown called\. For the reason |java\.lang\.Exception: shutdown Leader!")
_NOTICES: dict[SymptomKind, re.Pattern[str]] = {
    "lost-quorum": _LOST_QUORUM,
    "resigns": re.compile(r"Shutdown called\. For the reason (?!Forcing shutdown|Unexpected)"),
    "removed": re.compile(r"Committing a reconfiguration .{0,40}this leader is not the designated leader anymore"),
    "no-data": re.compile("currentEpoch not found!"),
}
_DELAYS: dict[SymptomKind, re.Pattern[str]] = {
    "slow-disk": re.compile(r"fsync-ing the write ahead log in \S+ took (\d{1,12}) ?ms"),
    "stall": re.compile(r"Detected pause in JVM or host machine .*?approximately (\d{1,12}) ?ms"),
}


class ZooKeeperFormat:
    """The `LogFormat` for ZooKeeper logs at level INFO."""

    name = run_as = "zookeeper"
    title = "ZooKeeper"
    words = ZAB
    has_epochs = standing_leader = True

    def recognizes(self, record: Record) -> bool:
        """Returns True if the record's message, thread or class is typical of ZooKeeper."""
        return bool(_OWN_CONTEXT.search(record.context) or _OWN_MESSAGE.match(record.message))

    def writer(self, record: Record) -> str | None:
        """Returns the ID of the server that logged this record, or None if the record does not show it."""
        return _writer(record)

    def reader(self, identity: str) -> _Reader:
        """Returns a new reader for the log of the server with this ID."""
        return _Reader(identity)


def _writer(record: Record) -> str | None:
    """Returns the logging server's ID from a record's thread name, message or `myid` field, or None."""
    match = _THREAD_ID.search(record.context) or _MESSAGE_ID.match(record.message) or _MDC_ID.search(record.context)
    return match[1] if match else None


class _States(log.ZooKeeperReader):
    """Tracks the state of a server whose ensemble is unknown, and tolerates missing lines."""

    def __init__(self, identity: str) -> None:
        super().__init__(int(identity) if re.fullmatch("[0-9]{1,10}", identity) else _UNKNOWN_SID, Quorum(()), {})
        self._identity = identity
        self._last_state: StateReport | None = None
        self._reason = ""  # an excerpt need not begin with a start

    @property
    def leader(self) -> str | None:
        """The server that it follows, if that is known."""
        return None if self._leader in (None, self._sid) else str(self._leader)

    @property
    def is_serving(self) -> bool:
        """True if the server is in the broadcast phase, in which it serves clients."""
        return self._phase == "broadcast"

    def identify(self, sid: int) -> None:
        """Sets the server's own ID, once the log has revealed it."""
        self._sid = sid

    def _reset(self) -> None:
        """Forgets all state of the previous process."""
        super()._reset()
        self._last_state = None
        self._led_before = False
        """Whether it already led when the excerpt began."""
        self._openings: set[str] = set()
        """Which of the lines that begin an election it has logged for the present one."""
        self._missed_lines = False

    def _apply(self, source: str, record: Record) -> bool:
        """Updates the state from a message, inferring role changes whose own lines are missing.

        Returns False if no rule applies. The rule is chosen by the message's text, since the layout may omit the class.
        """
        message = record.message
        rule = _RULES.match(message)
        if rule is None:
            return message == "Unexpected exception" and super()._apply(source, record)
        if self._role != "LOOKING":
            self._openings.clear()
        if opening := _OPENING.match(message):
            if opening[0] in self._openings:  # it had a role in between
                self._openings, self._missed_lines, self._last_state = set(), True, None
            self._openings.add(opening[0])
        if quorum := log.QUORUM.match(message):
            if self._role != "LEADING" or self._epoch not in (None, int(quorum["zxid"], 16) >> 32):
                self._looking()  # lines are missing
                self._peer_state("LEADING", None)
        elif role := self._new_role(message):
            self._peer_state(role, None)
            self._reason, self._led_before = "", role == "LEADING" and "ELECTION" not in message
        elif message in _IMPLIED_ROLES and message != self._role:
            self._peer_state(log.ROLES[message.lower()], None)
        elif self._role == "FOLLOWING" and (current := _CURRENT_EPOCH.match(message)):
            self._epoch = self._current = int(current[1])
        return super()._apply(str(rule.lastgroup), record)

    def _new_role(self, message: str) -> Role | None:
        """Returns the role that a message implies if the line that announces that role is missing, or else None."""
        sign_of_change = "ELECTION TOOK" if self._role == "LOOKING" else "New election"
        is_news = not self._has_role or sign_of_change in message
        return _implied_role(message) if is_news else None

    def _class_fastleaderelection(self, message: str, context: str) -> None:
        """Records a vote, unless votes from SERVERS_MAX servers are already recorded."""
        if len(self._votes) < SERVERS_MAX:
            super()._class_fastleaderelection(message, context)

    def _peer_state(self, role: Role, phase: str | None) -> None:
        """Moves to this role and phase. If the server had a different role, it goes through LOOKING first."""
        if self._role not in ("LOOKING", role):
            self._looking()  # lines are missing
        self._led_before = role == "LEADING" and (self._led_before or (not self._has_role and phase == "broadcast"))
        super()._peer_state(role, phase)

    def _elected(self, role: str) -> None:
        """Ends an election, and infers the leader on the assumption that the logged votes include all voters."""
        self._quorum = Quorum(self._votes)
        super()._elected(role)
        self._quorum = Quorum(())
        if role != "LEADING" and self._leader in (None, self._sid):
            candidates = {vote["leader"] for vote in self._votes.values()} - {self._sid}
            ours = self._vote["leader"] if self._vote else None
            if ours in candidates:
                self._leader = ours
            elif len(candidates) == 1:
                self._leader = candidates.pop()
            else:
                self._leader = None

    def may_be_truncated(self, record: Record) -> bool:
        """Returns True if a possibly truncated "Have quorum" line has an epoch so low that it may lack a digit."""
        quorum = log.QUORUM.fullmatch(record.message) if record.maybe_cut and not record.fields else None
        return quorum is not None and (self._current is None or int(quorum["zxid"], 16) >> 32 <= self._current)

    def _state(self, at: HostTime) -> StateReport | None:
        """Returns a report of the current state, or None if it is unchanged or no role is known yet."""
        leads = self._role == "LEADING"
        state = StateReport(
            HostTime(),
            self._role,
            self._identity if leads else self.leader,
            self._epoch,
            None if leads and self._led_before and not self._established else self._established,
            None if self._phase is None else self._phase == "broadcast",
            {"phase": self._phase, "current_epoch": self._current},
        )
        if not self._has_role or state == self._last_state:
            return None
        self._last_state = state
        reason, self._reason = self._reason, ""
        extra = {**state.extra, "reason": reason[:LINE_MAX]}
        if self._missed_lines:
            extra["after_missing_lines"], self._missed_lines = True, False
        if self._current is not None:
            extra["current_epoch"] = self._current
        if leads and self._newleader_acks:
            extra["evidence"] = {"newleader_acks": sorted(self._newleader_acks)}
        return replace(state, at=at, extra=extra)


def _implied_role(message: str) -> Role | None:
    """Returns the role that a server must have in order to log this message, or None if it implies no role."""
    if notification := log.notification_in(message):
        return log.ROLES.get(notification["mine"].lower())
    return next((role for role, pattern in _IMPLIED_ROLES.items() if pattern.match(message)), None)


class _Reader:
    """The `MessageReader` for one ZooKeeper server's log. It finds states, symptoms and server IDs."""

    def __init__(self, identity: str) -> None:
        self._identity = identity
        self._states = _States(identity)
        self._sid: str | None = None
        self._peers: set[str] = set()
        self._learners: dict[str, str] = {}
        """The ids of its followers, by their connections."""
        self._limits: dict[str, int] = {}
        self._was_serving = False
        """Whether it lost its last leader after it had synchronized.  Before that, another timeout applies."""
        self._failure: Symptom | None = None
        """A failed connection, until the next line has said how it failed."""
        self._symptoms = SymptomLimiter()

    def read(self, record: Record, at: HostTime) -> Iterator[ServerReport | Symptom | ServerNames]:
        """Yields the reports, symptoms and server names in one log record."""
        if self._states.may_be_truncated(record):
            yield UnreadableLine(record.line[:LINE_MAX], "the line may be truncated")
            return
        if _ONLY_A_LEADER.match(record.message):
            yield Symptom(at, "led-before", record.message[:LINE_MAX])
        if log.is_entry(record) and not log.is_damaged(record):
            yield from self._explain_failure("")
            yield from self._names(record)
            yield from self._symptoms.report(self._symptom(record, at))
        for report in self._states.read(record, at):
            yield ProcessStarted(at) if isinstance(report, ProcessStarted) else report
        if exception := next(filter(str.strip, log.trace_lines(record)), ""):
            yield from self._explain_failure(exception)
            if exception.startswith(_OLD_REASON) and not (_LOST_QUORUM.match(exception) or "Forcing sh" in exception):
                yield Symptom(at, "resigns", exception.removeprefix(_OLD_REASON)[:LINE_MAX])
            if _LOST_QUORUM.match(exception):
                yield from self._symptoms.report(Symptom(at, "lost-quorum", exception))

    def _names(self, record: Record) -> Iterator[ServerNames]:
        """Yields the server's own ID and version, and the IDs of its peers, as a record reveals them."""
        if self._sid is None and (sid := _writer(record)):
            self._sid = sid
            self._states.identify(int(sid))
            yield ServerNames((sid,), is_self=True)
        message = record.message
        if version := log.VERSION.match(message):
            yield ServerNames((self._identity,), is_self=True, version=version[1])
        elif vote := log.notification_in(message):
            yield from self._member(vote["sid"])
        elif message.startswith("Cannot open ") and (peer := _PEER_FAILED.match(message)):
            yield from self._member(peer[1])
        elif learner := _LEARNER.match(message):
            if len(self._learners) >= SERVERS_MAX:
                del self._learners[next(iter(self._learners))]
            self._learners[log.connection_in(record.context)] = learner[1]
            yield from self._member(learner[1])

    def _member(self, sid: str) -> Iterator[ServerNames]:
        """Yields a peer's ID the first time that it appears, unless the ID is implausible."""
        if sid not in self._peers and sid != self._sid and 0 <= int(sid) <= SID_MAX and len(self._peers) < SERVERS_MAX:
            self._peers.add(sid)
            yield ServerNames((sid,))

    def _symptom(self, record: Record, at: HostTime) -> Symptom | None:
        """Returns the symptom in a record, or None. A failure is held back until the next line gives its cause."""
        message = record.message
        if peer := _PEER_FAILED.match(message):
            self._failure = Symptom(at, "peer-lost", message, peer[1]) if int(peer[1]) <= SID_MAX else None
        elif _LEADER_FAILED.match(message):
            self._failure = Symptom(at, "peer-lost", message, self._states.leader)
            self._was_serving = self._states.is_serving
        elif _LEARNER_FAILED.match(message):
            connection = log.connection_in(record.context)
            self._failure = Symptom(at, "peer-lost", message, self._learners.get(connection) if connection else None)
        elif limit := _LIMIT.match(message):
            self._limits[limit[1]] = int(limit[2])
        elif _ROLE_FAILED.match(message):
            self._failure = Symptom(at, "failure", message)
        elif notice := next((kind for kind, pattern in _NOTICES.items() if pattern.match(message)), None):
            return Symptom(at, notice, message)
        for kind, pattern in _DELAYS.items():
            if delay := pattern.match(message):
                return Symptom(at, kind, message, duration_s=int(delay[1]) / 1000)
        return None

    def _explain_failure(self, exception: str) -> list[Symptom]:
        """Returns the symptom for the held-back failure, classified by the `exception` line that followed it.

        `exception` is "" if none followed. The list is empty if no failure is pending, or if it is harmless.
        """
        failure, self._failure = self._failure, None
        if failure is None:
            return []
        line = f"{failure.line.rstrip()} {exception}".strip()
        kind = failure_kind(exception or failure.line)
        if kind == "peer-lost" and _ROLE_FAILED.match(failure.line) and _OWN_ERROR.match(exception):
            is_known = trouble_in(Record(exception, exception), failure.at)
            return [] if is_known else self._symptoms.report(Symptom(failure.at, "failure", line))
        if failure.kind == "failure" or (exception and not _PEERS_DOING.match(exception)):
            return []
        if kind == "peer-refused" and "tries=" in failure.line:
            return []  # followers often dial a new leader before it listens
        if failure.line.startswith("Exception when") and "Read timed out" in exception:
            kind = "leader-timeout"
            if self._was_serving and len(self._limits) == 2:
                timeout_s = self._limits["tickTime"] * self._limits["syncLimit"] / 1000
                failure = replace(failure, duration_s=timeout_s, longest_s=timeout_s * 1.1)
        return self._symptoms.report(replace(failure, kind=kind, line=line))
