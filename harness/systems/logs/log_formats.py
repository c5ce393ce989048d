"""How a system's log is read when no run wrote it: what `onethrone import` needs to know about a system.

The model.  A line of a log has three layers, and each is read by code that knows nothing of the others:

    [pod/zk-1/zookeeper] 2031-03-04 10:00:00,400 [myid:2] - INFO  [main:QuorumPeer@100] - LOOKING
    `---- envelope ----' `------------------------- layout -----------------------------' `message'

The envelope and the layout make a `Record`.  A system's `LogFormat` reads the messages.  Runs and attached clusters use
the same readers, so a message has one meaning wherever it was found.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, Protocol, runtime_checkable

from onethrone.checker.vocabulary import Vocabulary
from onethrone.harness.systems.reports import HostTime, ServerReport

Level = Literal["error", "warn", "info", "debug"]


@dataclass(frozen=True, slots=True)
class Timestamp:
    """A time as a log writes it.

    Attributes:
        ns: Nanoseconds since 1970.  Without a zone the time counts as UTC, and without a year as one of 1972.
        resolution_ns: The unit of its last digit.  The true time is up to that much later.
        has_zone: Whether the log states its offset from UTC.
        has_year: Whether the log states the year.
        has_date: Whether the log states the day.  If not, the time counts as one of January 1, or of the days after it.
    """

    ns: int
    resolution_ns: int
    has_zone: bool
    has_year: bool = True
    has_date: bool = True


@dataclass(slots=True)
class Record:
    """One line of a log, with its envelope and its layout taken apart.

    Attributes:
        line: The line as the server wrote it, without the envelope.
        message: That line without its time, level, thread and logger.  Of a JSON object, its message field.
        time: The best time that the layout or the envelope gives.  None if neither has one, as in a stack trace.
        level: The level, if the line states one.
        context: The rest of the layout as it is written, such as the thread and the logger.
        fields: The fields of a line of JSON.
        source: What the envelope calls the writer: a pod, a container or a host.  Empty without such an envelope.
        program: What the envelope calls the program on that pod or host: a container, or a unit of the journal.
        envelope: The name of the envelope, or of several from the outside in, joined by " + ".  Empty if there is none.
        layout: The name of the layout.  Empty if there is none, as in a stack trace.
        number: The number of the line in its file, from 1.  0 if it is not from a file.
        maybe_cut: Whether the end of the message may be missing.  Then "term 1" may have been "term 12".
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
    "promoting",
    "pre-vote-failed",
    "no-data",
    "led-before",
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
]


NAMING_KINDS = ("primary", "primary-set", "primary-seen")
"""The symptoms that only name a primary, and are no trouble."""
PRIMARY_KINDS = (*NAMING_KINDS, "primary-down", "primary-confirmed", "primary-back", "failover", "failover-failed")
"""The symptoms of a server that watches a primary.  Their `peer` is its address, and their order tells its story."""
STORES = {"client-go": "kubernetes"}
"""By log format, the store with which a guess is run.  The user has to give the candidate, so there is no plan."""
STORE_KINDS = ("store-denied", "store-slow", "store-error", "store-lost")
"""The symptoms of a request to the store that failed.  With `lock-lost`, the store worked."""
HINT_KINDS = ("peer-suspected", "pre-vote-failed", "warning")
"""The symptoms that are shown beside a gap, but decide neither its cause nor a guess."""
CLOSED_KINDS = ("peer-closed", "peer-refused")
"""The symptoms of a peer whose process is gone while its host still answers."""
SEEN_AT_WORK = "seen_at_work"
"""The key in a report's `extra` which says that the server has just seen its leader at work."""
SEEN_S = 5
"""Such a sighting overrules a loss of that leader within this time: both are from one round of the server's loop."""
QUIET_NS = 70_000_000_000
"""A server that campaigns logs something at least this often.  ZooKeeper is the quietest, with 60 s."""


@dataclass(frozen=True, slots=True)
class Symptom:
    """A server noticed something that may explain an election.  It becomes a `symptom` op, which no checker reads.

    Attributes:
        at: When it was logged.
        kind: What it noticed (docs/history.md).  `peer-lost` stands for a lost peer if the log does not say how.
        line: The line, truncated.
        peer: A name of the other server, if there is one.
        duration_s: How long a stall, a silence or a slow write lasted, or for how long a leader was silent at least.
        group: In a system with many leaders, the group that it is about.
        longest_s: For how long that leader was silent at most.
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
    """Several names stand for one server of the cluster, such as its id, its name and its address.

    Attributes:
        names: The names, the most readable first.  A single name says only that there is such a server.
        is_self: Whether that server wrote the line.
        cluster: The id of its cluster, if the line gives one.
        version: Its release, if that is logged apart from its start.
    """

    names: Sequence[str]
    is_self: bool = False
    cluster: str = ""
    version: str = ""


Report = ServerReport | Symptom | ServerNames
"""What a reader can find in a line."""


class MessageReader(Protocol):
    """Reads one server's messages in order, across its restarts.  The first may be from the middle of its life."""

    def read(self, record: Record, at: HostTime) -> Iterable[ServerReport | Symptom | ServerNames]:
        """Read the server's next line.

        Args:
            record: One line of a log.  The lines of a stack trace come one by one.
            at: Its time, which the reports carry.

        Returns:
            The reports that this record completes.  Most records have none.
        """


class LogFormat(Protocol):
    """The messages of one system.

    Attributes:
        name: What `--system` calls it.
        title: What reports call it.
        words: The system's words for a leader, an epoch and so on.
        has_epochs: Whether its default level shows the epoch of a leader.  If not, `unique-leader` is not judged.
        standing_leader: False if its servers elect a leader only for one job, as Sentinels do for a failover.
        run_as: The system that a run can start to repeat an incident, or "" if there is none.

    It may also have `has_quorum = False`, if a leader needs no followers, and `decided_by`, the names of the formats
    whose servers may decide its failover.
    """

    name: str
    title: str
    words: Vocabulary
    has_epochs: bool
    standing_leader: bool
    run_as: str

    def recognizes(self, record: Record) -> bool:
        """Help to find out which system wrote a log.

        Args:
            record: One line of a log.

        Returns:
            Whether it is a message of this system, and of no other.
        """

    def writer(self, record: Record) -> str | None:
        """Tell apart the servers whose lines are in one file.

        Args:
            record: One line of a log.

        Returns:
            The name of the server that wrote it, or None if the record itself does not say so.
        """

    def reader(self, identity: str) -> MessageReader:
        """Create the reader for one server.

        Args:
            identity: What its reports call that server: a result of `writer`, or any name.

        Returns:
            A reader that has seen no line.
        """


@runtime_checkable
class SupportsImport(Protocol):
    """A plug-in whose logs `onethrone import` can read."""

    @staticmethod
    def log_format() -> LogFormat:
        """Describe this system's messages.  It is static, because an import has no settings and no ensemble.

        Returns:
            The format.
        """
