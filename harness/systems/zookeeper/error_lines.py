"""What ZooKeeper itself reports as wrong, out of its log.

The model.  A line of its log may have an exception on the line below, and then the places where it was thrown.  Faults
make exceptions of I/O all day long (connections end), and those say nothing.  A complaint is what is left:

*   a line with any other exception, such as a NullPointerException in synchronization (ZOOKEEPER-4394, 4409);
*   an ERROR or FATAL line that has no exception;
*   the WARN line that tells of a transaction log that is written out of order.

Complaints are never judged, and always shown.  Their *signature* is the same for the same trouble: the exception and
the first method of ZooKeeper's that it left, a phrase for known damage (`DAMAGE`), or else the class that logged it and
its message, with N for every number.  Their number is bounded (`harness.systems.error_signatures`).

Example: the lines

    2026-12-01 16:10:11,704 [myid:2] - WARN  [QuorumPeer...:Learner] - Exception when following the leader
    java.lang.NullPointerException: Cannot read field "hdr" because "pif" is null
            at org.apache.zookeeper.server.quorum.Learner.syncWithLeader(Learner.java:655)

have the signature `NullPointerException in Learner.syncWithLeader`.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from onethrone.harness.systems.base import HostTime, ReportedError
from onethrone.harness.systems.error_signatures import LENGTH_MAX, SignatureLimiter, without_numbers

LINE_MAX = 500
"""Maximum number of characters that are kept of the line that complains."""

DAMAGE = (
    (re.compile(r"Current zxid \S+ is <= "), "write out of order"),
    (re.compile(r"\S+\(highestZxid\) > \S+\(next log\)"), "transaction out of order in the log at a start"),
    (re.compile(r"First digest mismatch on txn"), "digest mismatch"),
)
"""By what the message begins with.  The first is a WARN, the others are ERROR lines."""

_EXCEPTION = re.compile(r"(?:[\w$]+\.)+(?P<name>[\w$]*(?:Exception|Error))\b")
_PLACE = re.compile(r"\s+at (?:[\w.@-]+/)?org\.apache\.(?:zookeeper|jute)\.(?:\w+\.)*(?P<method>[\w$]+\.[\w$<>]+)\(")
_OF_FAULTS = re.compile(r"java\.(?:io|net|nio)\.|java\.lang\.InterruptedException|javax\.(?:net|management)\.")
"""What lost connections do; and that a bean of JMX is registered already, which it is after each of the others."""
_SHUTDOWN = "java.lang.Exception: shutdown "
"""Old releases log a stack trace whenever a leader or a follower gives up its role."""


@dataclass
class _Said:
    """A line of the log whose exception may follow."""

    at: HostTime
    level: str
    source: str
    message: str
    line: str
    exception: str = ""
    harmless: bool = False


class ErrorLines:
    """Fed a server's log, a line at a time.  A complaint is complete when the next line shows that nothing follows."""

    def __init__(self) -> None:
        self._said: _Said | None = None
        self._signatures = SignatureLimiter()

    def line(self, at: HostTime, level: str, source: str, message: str, line: str) -> ReportedError | None:
        """A line of its own.  What complains is the one before."""
        before, self._said = self._said, _Said(at, level, source, message, line)
        if before is None or before.harmless:
            return None
        if before.exception:
            return self._complaint(before, f"{before.exception} in {before.source}")
        damage = next((phrase for pattern, phrase in DAMAGE if pattern.match(before.message)), None)
        if damage or before.level in ("ERROR", "FATAL"):
            return self._complaint(before, damage or without_numbers(f"{before.source}: {before.message}"))
        return None

    def below(self, text: str) -> ReportedError | None:
        """A line that goes on with the one before."""
        said = self._said
        if said is None or said.harmless:
            return None
        if not said.exception:
            exception = _EXCEPTION.match(text)
            if exception is not None:
                said.exception, said.line = exception["name"], text
                said.harmless = _OF_FAULTS.match(text) is not None or text.startswith(_SHUTDOWN)
            return None
        place = _PLACE.match(text)
        if place is None:
            return None
        self._said = None
        return self._complaint(said, f"{said.exception} in {place['method']}")

    def _complaint(self, said: _Said, signature: str) -> ReportedError | None:
        signature = signature[:LENGTH_MAX]
        return ReportedError(said.at, signature, said.line[:LINE_MAX]) if self._signatures.admit(signature) else None
