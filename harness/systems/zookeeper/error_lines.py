"""Finds the errors that ZooKeeper reports in its log.

The model.  An entry of the log may be followed by an exception and its stack trace.  Faults break connections all the
time, so I/O exceptions mean nothing.  These are reported as errors:

*   a line with any other exception, such as a NullPointerException in synchronization (ZOOKEEPER-4394, 4409);
*   an ERROR or FATAL line that has no exception;
*   the WARN line about a transaction log that is written out of order.

Reported errors are always shown, and never judged.  Their *signature* is the exception and the innermost ZooKeeper
method in its trace, a phrase for known damage (`DAMAGE`), or else the logging class and its message, with N for every
number.  Their number is limited (`harness.systems.log_parsing`).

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
from onethrone.harness.systems.log_parsing import ErrorLimiter, without_numbers

DAMAGE = (
    (re.compile(r"Current zxid \S+ is <= "), "write out of order"),
    (re.compile(r"\S+\(highestZxid\) > \S+\(next log\)"), "transaction out of order in the log at a start"),
    (re.compile(r"First digest mismatch on txn"), "digest mismatch"),
)
"""By the start of the message.  The first is a WARN, the others are ERROR lines."""

_EXCEPTION = re.compile(r"(?:[\w$]+\.)+(?P<name>[\w$]*(?:Exception|Error))\b")
_FRAME = re.compile(r"\s+at (?:[\w.@-]+/)?org\.apache\.(?:zookeeper|jute)\.(?:\w+\.)*(?P<method>[\w$]+\.[\w$<>]+)\(")
_CAUSED_BY_FAULTS = re.compile(r"java\.(?:io|net|nio)\.|java\.lang\.InterruptedException|javax\.(?:net|management)\.")
"""Exceptions from lost connections, and the duplicate JMX registration that follows each of them."""
_SHUTDOWN = "java.lang.Exception: shutdown "
"""Old releases log a stack trace whenever a leader or a follower gives up its role."""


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
    """Takes a server's log line by line.  An error is reported once the next line shows that it is complete."""

    def __init__(self) -> None:
        self._entry: _Entry | None = None
        self._errors = ErrorLimiter()

    def entry(self, at: HostTime, level: str, source: str, message: str, line: str) -> ReportedError | None:
        """Take the first line of an entry.  Any error that is returned belongs to the previous entry."""
        previous, self._entry = self._entry, _Entry(at, level, source, message, line)
        if previous is None or previous.harmless:
            return None
        if previous.exception:
            return self._report(previous, f"{previous.exception} in {previous.source}")
        damage = next((phrase for pattern, phrase in DAMAGE if pattern.match(previous.message)), None)
        if damage or previous.level in ("ERROR", "FATAL"):
            return self._report(previous, damage or without_numbers(f"{previous.source}: {previous.message}"))
        return None

    def continuation(self, text: str) -> ReportedError | None:
        """Take a line that continues the current entry."""
        entry = self._entry
        if entry is None or entry.harmless:
            return None
        if not entry.exception:
            exception = _EXCEPTION.match(text)
            if exception is not None:
                entry.exception, entry.line = exception["name"], text
                entry.harmless = _CAUSED_BY_FAULTS.match(text) is not None or text.startswith(_SHUTDOWN)
            return None
        frame = _FRAME.match(text)
        if frame is None:
            return None
        self._entry = None
        return self._report(entry, f"{entry.exception} in {frame['method']}")

    def _report(self, entry: _Entry, signature: str) -> ReportedError | None:
        return next(iter(self._errors.report(entry.at, signature, entry.line)), None)
