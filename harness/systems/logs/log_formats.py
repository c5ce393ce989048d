"""The interface for reading a system's log messages, wherever the log came from.

A log line has three layers, and each is read by code that knows nothing of the others:

    [pod/zk-1/zookeeper] 2031-03-04 10:00:00,400 [myid:2] - INFO  [main:QuorumPeer@100] - LOOKING
    `---- envelope ----' `------------------------- layout -----------------------------' `message'

The envelope and the layout make a `Record`.  A system's `LogFormat` reads the messages.  Runs and attached clusters use
the same readers, so a message has one meaning wherever it was found.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, Protocol, runtime_checkable

from onethrone.checker.text.vocabulary import Vocabulary
from onethrone.harness.systems.reports import HostTime, ServerReport

Level = Literal["error", "warn", "info", "debug"]


@dataclass(frozen=True, slots=True)
class Timestamp:
    """A timestamp from a log line, along with which parts of it the log left out.

    Attributes:
        ns: Nanoseconds since the Unix epoch. A timestamp without a time zone is treated as UTC, and a timestamp without
            a year is placed in 1972.
        resolution_ns: The precision of the timestamp, in nanoseconds. The real time may be up to this much later.
        has_zone: Whether the log includes the offset from UTC.
        has_year: Whether the log includes the year.
        has_date: Whether the log includes the date. If not, the timestamp is placed on January 1, or on a later day
            once the log has passed midnight.
    """

    ns: int
    resolution_ns: int
    has_zone: bool
    has_year: bool = True
    has_date: bool = True


@dataclass(slots=True)
class Record:
    """One parsed log line.

    A line has up to three layers: the *envelope* that a log collector such as Docker or journald added, the *layout*
    of the logging library (timestamp, level, thread and logger), and the message itself.

    Attributes:
        line: The line as the server wrote it, without the envelope.
        message: The line without its timestamp, level, thread and logger. For a JSON line, this is the message field.
        time: The best timestamp from the layout or the envelope. None if neither has one, as in a stack trace.
        level: The log level, if the line has one.
        context: The remaining parts of the layout, such as the thread and the logger, exactly as written.
        fields: The fields of a JSON line.
        source: The pod, container or host that wrote the line, according to the envelope. Empty if unknown.
        program: The container or systemd unit on that pod or host, according to the envelope.
        envelope: The name of the envelope. Nested envelopes are joined with " + ", outermost first. Empty if the line
            has no envelope.
        layout: The name of the layout. Empty if the line has none, as in a stack trace.
        number: The line number in the file, starting at 1. It is 0 if the line did not come from a file.
        maybe_cut: Whether the message may be truncated, in which case "term 1" may really have been "term 12".
    """

    line: str
    message: str
    time: Timestamp | None = None
    level: Level | None = None
    context: str = ""
    fields: Mapping[str, Any] = field(default_factory=dict)
    source: str = ""
    program: str = ""
    envelope: str = ""
    layout: str = ""
    number: int = 0
    maybe_cut: bool = False


SymptomKind = Literal[
    "peer-refused",
    "peer-closed",
    "peer-timeout",
    "peer-unresolved",
    "peer-lost",
    "peer-suspected",
    "peer-back",
    "leader-timeout",
    "lost-quorum",
    "stall",
    "silence",
    "slow-disk",
    "disk-full",
    "disk-failed",
    "bad-certificate",
    "removed",
    "failure",
    "fatal",
    "transfer",
    "higher-epoch",
    "resigns",
    "store-denied",
    "store-slow",
    "store-error",
    "store-lost",
    "lock-lost",
    "renewal-timeout",
    "promoting",
    "pre-vote-failed",
    "no-data",
    "led-before",
    "other-leader",
    "contact",
    "unclear",
    "warning",
    "primary",
    "primary-set",
    "primary-seen",
    "primary-down",
    "primary-confirmed",
    "primary-back",
    "failover",
    "failover-failed",
    "tilt",
    "tilt-ended",
]


NAMING_KINDS = ("primary", "primary-set", "primary-seen")
"""The symptoms that only say which server is the primary, and do not indicate a problem."""
STORE_KINDS = ("store-denied", "store-slow", "store-error", "store-lost")
"""The symptoms of a failed request to the lock service. `lock-lost` is not one, because the request worked."""
SEEN_AT_WORK = "seen_at_work"
"""The key in a report's `extra` which says that the server has just seen its leader working."""
SEEN_S = 5
"""Within this many seconds, seeing the leader work overrides its loss, as both come from one round of the server's
loop.
"""


@dataclass(frozen=True, slots=True)
class Symptom:
    """Something that a server logged which may explain an election, such as a timeout or a full disk.

    It is recorded as a `symptom` op. Symptoms appear in reports, but never affect the verdict.

    Attributes:
        at: When the line was logged.
        kind: What the server noticed (see checker/ops.md). Use `peer-lost` if the log does not say how contact with
            a peer was lost.
        line: The log line, truncated.
        peer: A name of the other server involved, if any.
        duration_s: The length of a stall, a silence or a slow write. For a leader timeout, the minimum time for which
            the leader was silent.
        group: The affected group, in a system with several leaders.
        longest_s: For a leader timeout, the maximum time for which the leader was silent.
    """

    at: HostTime
    kind: SymptomKind
    line: str
    peer: str | None = None
    duration_s: float | None = None
    group: str | None = None
    longest_s: float | None = None


@dataclass(frozen=True, slots=True)
class ServerNames:
    """Says that several names, such as an ID, a hostname and an address, refer to the same server.

    Attributes:
        names: The names, most readable first. A single name only says that this server exists.
        is_self: Whether that server wrote the line.
        cluster: The cluster ID, if the line contains it.
        version: The server's version, if it is logged separately from the startup message.
    """

    names: Sequence[str]
    is_self: bool = False
    cluster: str = ""
    version: str = ""


Report = ServerReport | Symptom | ServerNames
"""What a reader can find in a line."""


class MessageReader(Protocol):
    """Parses one server's log messages in order, across restarts.

    The log may begin at any point, so the first message is not necessarily a startup message.
    """

    def read(self, record: Record, at: HostTime) -> Iterable[ServerReport | Symptom | ServerNames]:
        """Parse the server's next log line.

        Args:
            record: One log line. Each line of a stack trace is passed separately.
            at: The time of the line. Use it as the time of the reports.

        Returns:
            The reports that are complete after this line. Most lines produce none.
        """


class LogFormat(Protocol):
    """Describes one system's log messages, so that `onethrone import` can read them.

    Attributes:
        name: The name to pass to `--system`.
        title: The name shown in reports.
        words: The system's own terms for leader, epoch and so on.
        has_epochs: Whether the leader's epoch is logged at the default log level. If not, `unique-leader` is not
            checked.
        standing_leader: False if the servers elect a leader only for a single task, as Sentinels do for a failover.
        run_as: The system that a run can start to reproduce an incident, or "" if there is none.

    Two more attributes are optional. Set `has_quorum = False` if a leader does not need followers. Set `decided_by` to
    the names of the log formats whose servers can coordinate this system's failover.
    """

    name: str
    title: str
    words: Vocabulary
    has_epochs: bool
    standing_leader: bool
    run_as: str

    def recognizes(self, record: Record) -> bool:
        """Check whether this system wrote a line. The importer uses this to detect the system.

        Args:
            record: One log line.

        Returns:
            True if only this system could have written the message.
        """

    def writer(self, record: Record) -> str | None:
        """Identify the server that wrote a line, for files that contain lines from several servers.

        Args:
            record: One log line.

        Returns:
            The server's name, or None if the line does not contain it.
        """

    def reader(self, identity: str) -> MessageReader:
        """Create a reader for one server's log.

        Args:
            identity: The name that the reports should use for this server. It is a result of `writer`, or an arbitrary
                name.

        Returns:
            A new reader.
        """


@runtime_checkable
class SupportsImport(Protocol):
    """A system plug-in whose logs `onethrone import` can read."""

    @staticmethod
    def log_format() -> LogFormat:
        """Describe this system's log messages.

        This is a static method, because an import has no settings and no cluster to create the plug-in with.

        Returns:
            The log format.
        """


def decided_by(log_format: LogFormat) -> Sequence[str]:
    """Returns the log format names of a database's possible coordinators. Empty if its servers elect a leader."""
    return getattr(log_format, "decided_by", ())


class LogFormatFiles(ABC):
    """Reads log formats that files describe. A plug-in declares one in `log_formats`."""

    @abstractmethod
    def installed(self) -> Iterable[LogFormat]:
        """Returns the formats that come with plug-ins."""

    @abstractmethod
    def load(self, path: Path, run_as: str) -> LogFormat | None:
        """Returns a file's format, or None for another type of file. `run_as` is its system's name, if it has one."""
