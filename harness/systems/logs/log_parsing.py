"""What log parsers share: timestamps, limits on reported errors, and the error for a log that cannot be parsed.

>>> without_numbers("raft: tocommit(17) is out of range [lastIndex(12)]")
'raft: tocommit(N) is out of range [lastIndex(N)]'
"""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime

import re2  # type: ignore[import-untyped]

from onethrone.harness import Text, UsageError
from onethrone.harness.systems.logs.log_formats import Record, Symptom, SymptomKind
from onethrone.harness.systems.reports import HostTime, ReportedError
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.injector.server.error_lines import ERROR, FATAL, OF_ONE_SESSION, first_error

PER_SIGNATURE_MAX = 1000
"""Maximum number of errors with the same signature that are reported for one server."""
SIGNATURES_MAX = 100
"""Maximum number of different signatures for one server."""
TRACKED_PEERS_MAX = 1000
"""Maximum number of peers or groups about which a reader remembers something."""
LENGTH_MAX = 300
"""Maximum number of characters in a signature, or in a sample of a log."""
SIGNATURE_CHARS = 100
"""Number of characters to which `signature_of` truncates a message."""
LINE_MAX = 500
"""Maximum number of characters of a log line that go into the history."""
ERRORS_QUOTED = 3
"""Maximum number of a log's errors that a message quotes."""
LOG_FILES_REMEDY = (
    "Check log_files: its paths are relative to the directory in which `start` runs. If they are correct, the server "
    "may need more time to start."
)

_NUMBER = re.compile(r"\b(?:0x[0-9a-f]+|\d+)(?:\.\d+)*", re.IGNORECASE)
_UUID = re.compile(r"\b[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b", re.IGNORECASE)
_WORD = re.compile(r"[A-Za-z0-9]+")
_NUMBERED = re.compile(r"(?![a-f0-9]{4,}$)([A-Za-z]+)[0-9]+")
_NUMBERS = re.compile(r"\bN(?:[-.:,/+ ]+N\b)+")
_UNRESOLVED = (
    r"UnknownHost|UnresolvedAddress|no such host|\blookup (?:for host|\S+(?: on \S+)?: )|name resolution"
    r"|Name or service not known|Could not find address for "
    r"|(?:[Ff]ailed to|[Uu]nable to|[Cc]an.?n?o?t|[Cc]ould not) (?:resolve (?:host|address)|translate host name)"
)
_CERTIFICATE = (
    r"x509: |tls: (?:bad|expired|unknown) certificate|[Cc]ertificate(?: has expired|Expired|_expired| verify failed)"
    r"|PKIX path|bad_certificate|certificate_unknown|peer certificate validation failed"
)
_TROUBLES: dict[SymptomKind, str] = {
    "disk-full": r"[Nn]o space left on device|[Dd]isk quota exceeded|not enough space on the disk|ENOSPC",
    "disk-failed": r"[Ii]nput/output error|[Rr]ead-only file system|SyncFailedException",
    "fatal": r"^(?:panic|fatal error): |Fatal assertion|Invariant failure|Got signal: |Encountered fatal fault"
    r'|"level": ?"(?:fatal|panic)"|\[FTL\]|\d C \| |Severe unrecoverable error',
    "failure": r"OutOfMemoryError|[Cc]annot allocate memory|[Tt]oo many open files"
    r"|database space exceeded|out of \w* ?resources|[Ff]ailed to (?:commit logs|save current term)",
    "bad-certificate": _CERTIFICATE,
    "peer-unresolved": _UNRESOLVED,
}
"""Error messages of kernels, runtimes and libraries, which are the same in every system. The first match counts."""
_ANY_TROUBLE = re2.compile("|".join(_TROUBLES.values()))
_OF_THE_CLUSTER = re.compile(
    r"(?i)raft|peer|route|rid:|quorum|heartbeat|leader|lease|\block|etcd|dcs|\brepl|sentinel|:X |rejected conn|\brpc"
    r"|join|memberlist|list of machines|^(?:Caused by: )?javax?\."
)
"""Matches lines about the cluster itself. DNS and TLS errors for clients or other datacenters cause no election."""
_OF_OTHERS = re.compile(
    r"[Cc]heck (?:is now|socket)|\bcheck=|Slow query|on client endpoint| - cid:\d|client\.(?:alloc|driver)"
    r"|Reconciler error"
)
"""Lines about the services that a server checks, runs or reconciles, and about its clients."""
_NAME = re.compile(
    r"(?:\blookup (?:for host )?|UnknownHostException: |resolve (?:hostname|host|address):? |host name |host="
    r"|address for )"
    r"""\\?["']?([\w.-]*\w)"""
)
_FAILURES: dict[SymptomKind, re.Pattern[str]] = {
    "peer-unresolved": re.compile(_UNRESOLVED),
    "bad-certificate": re.compile(_CERTIFICATE),
    "peer-refused": re.compile(r"[Cc]onnection refused|actively refused"),
    "peer-timeout": re.compile(
        r"[Tt]ime(?:d )?out|deadline exceeded|[Nn]o route to host|unreachable|Stale Conn|Write Deadline"
    ),
    "peer-closed": re.compile(
        r"EOF|[Cc]onnection reset|[Bb]roken pipe|forcibly closed|Client Closed|(?:Read|Write) Error"
    ),
}
_ADDRESS = r"(?:\w+://|[\w.-]+@)?(?:{})(?::\d+)?"
_WILDCARD = re.compile(_ADDRESS.format(r"0\.0\.0\.0|\*|\[[0:]+\]|::|(?=:\d)"))
_GO_DURATION = re.compile(r"(\d{1,12}(?:\.\d{1,12})?)(h|ms|m|s|[µu]s|ns)")
_UNITS_S = {"h": 3600, "m": 60, "s": 1, "ms": 1e-3, "µs": 1e-6, "us": 1e-6, "ns": 1e-9}
_ERROR_WORDS = re.compile(r"not defined|unknown|unrecognized|invalid|error|exception|fatal|panic", re.IGNORECASE)
_ABOUT_ELECTIONS = re.compile(r"lead|follow|(?<!s)elect|primary|master|candidate", re.IGNORECASE)


def unix_ns(moment: datetime) -> int:
    """Convert a log line's timestamp for `HostTime.wall_ns`, without the rounding errors of a float.

    Args:
        moment: A time with a time zone.

    Returns:
        Nanoseconds since 1970.

    Raises:
        ValueError: The time has no time zone.
    """
    if moment.tzinfo is None:
        raise ValueError("the time has no time zone")
    return int(moment.timestamp()) * 1_000_000_000 + moment.microsecond * 1000


def without_numbers(message: str) -> str:
    """Turn an error message into a signature, so that errors that differ only in numbers are grouped.

    Args:
        message: The message, without its timestamp.

    Returns:
        The message with `N` in place of every number.
    """
    return _NUMBER.sub("N", message)


def signature_of(message: str) -> str:
    """Returns a short signature that groups similar messages, with N in place of numbers, UUIDs, addresses and hashes.

    >>> signature_of("10.0.0.2:4647 lost  k17 of 5f3a81c2-7d10-4c55-abcd-2b1f6a7c8d90 (server e3f1) after 30ms")
    'N lost kN of N (server N) after N'
    """

    def generalize(word: re.Match[str]) -> str:
        if word[0].isalpha():
            return word[0]
        numbered = _NUMBERED.fullmatch(word[0])
        return f"{numbered[1]}N" if numbered else "N"

    text = _WORD.sub(generalize, _UUID.sub("N", " ".join(message[:LINE_MAX].split())))
    text = _NUMBERS.sub("N", text)
    return text if len(text) <= SIGNATURE_CHARS else f"{text[: SIGNATURE_CHARS - 3]}..."


class ErrorLimiter:
    """Keeps one server's logged errors from flooding the history.

    It lets through at most 100 different signatures, and at most 1000 errors per signature.
    """

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()

    def report(self, at: HostTime, signature: str, line: str) -> list[ReportedError]:
        """Report an error, unless a limit has been reached.

        Args:
            at: When the error was logged.
            signature: A string that is the same for all errors of one kind. It is truncated to 300 characters.
            line: The log line. It is truncated to 500 characters.

        Returns:
            A list that contains the error, or an empty list if a limit was reached. Use it with `yield from`.
        """
        signature = signature[:LENGTH_MAX]
        if signature not in self._counts and len(self._counts) >= SIGNATURES_MAX:
            return []
        self._counts[signature] += 1
        return [ReportedError(at, signature, line[:LINE_MAX])] if self._counts[signature] <= PER_SIGNATURE_MAX else []


def failure_kind(error: str) -> SymptomKind:
    """Classifies a failed connection to a peer by the text of Go's or Java's error. The fallback is `peer-lost`.

    >>> failure_kind("dial tcp 10.0.0.3:2380: i/o timeout"), failure_kind("java.io.EOFException"), failure_kind("")
    ('peer-timeout', 'peer-closed', 'peer-lost')
    """
    return next((kind for kind, words in _FAILURES.items() if words.search(error)), "peer-lost")


def trouble_in(record: Record, at: HostTime) -> Symptom | None:
    """Returns a symptom if a line of any system shows a full disk, a panic, a DNS error or the like, or else None.

    >>> trouble_in(Record(*["raft: dial tcp: lookup n3.test on 10.0.0.1:53: no such host"] * 2), HostTime()).peer
    'n3.test'
    """
    if record.level == "debug" or not _ANY_TROUBLE.search(record.line.encode(errors="replace")):
        return None
    line = record.line
    kind = next((kind for kind, words in _TROUBLES.items() if re.search(words, line)), None)
    is_remote = kind in _FAILURES and (".wan" in line or not _OF_THE_CLUSTER.search(line))
    if kind is None or is_remote or _OF_OTHERS.search(line):
        return None
    details = (str(text) for text in record.fields.values() if text != record.message)
    detail = next((text for text in details if re.search(_TROUBLES[kind], text)), record.fields.get("error"))
    text = f"{record.message}: {detail}" if detail else record.message or line
    name = _NAME.search(line) if kind == "peer-unresolved" else None
    return Symptom(at, kind, shorten(text.strip(), LINE_MAX), name[1] if name else None)


def is_wildcard_address(name: str) -> bool:
    """Returns True for an address on which a server can listen, but at which no other server can reach it.

    >>> [is_wildcard_address(name) for name in ("[::]:8201", "http://0.0.0.0:2380", ":7000", "10.0.0.0:7000")]
    [True, True, True, False]
    """
    return _WILDCARD.fullmatch(name) is not None


def shorten(line: str, length_max: int) -> str:
    """Shortens a line to `length_max` by removing its middle, because an error's reason is usually at the end.

    >>> shorten("cannot write /a/long/path: disk full", 28)
    'cannot write...th: disk full'
    """
    head = (length_max - 3) // 2
    return line if len(line) <= length_max else f"{line[:head]}...{line[head + 3 - length_max :]}"


def go_duration_s(text: str) -> float | None:
    """Converts a duration as Go prints it to seconds. Returns None if the text has no duration.

    >>> go_duration_s("1m2.5s"), go_duration_s("250ms")
    (62.5, 0.25)
    """
    parts = _GO_DURATION.findall(text[:LENGTH_MAX])
    return math.fsum(float(number) * _UNITS_S[unit] for number, unit in parts) if parts else None


class SymptomLimiter:
    """Drops a symptom that repeats the last one about its peer within a second, as a server's retries do.

    It also drops `peer-lost` for a minute after any other failure of that peer, which says more.
    """

    def __init__(self) -> None:
        self._last: dict[tuple[str | None, str | None], tuple[SymptomKind, int]] = {}

    def report(self, symptom: Symptom | None) -> list[Symptom]:
        """Returns a list with the symptom, its line truncated, or an empty list if it is None or a repeat."""
        if symptom is None:
            return []
        peer_and_group, now_ns = (symptom.peer, symptom.group), symptom.at.wall_ns or symptom.at.host_ns or 0
        kind, then_ns = self._last.get(peer_and_group, (None, 0))
        if kind == symptom.kind and symptom.duration_s is None and 0 <= now_ns - then_ns < 10**9:
            return []
        if symptom.kind == "peer-lost" and kind in _FAILURES and 0 <= now_ns - then_ns < 60 * 10**9:
            return []
        if len(self._last) >= TRACKED_PEERS_MAX:
            self._last.clear()
        self._last[peer_and_group] = symptom.kind, now_ns
        return [replace(symptom, line=symptom.line[:LINE_MAX])]


class UnreadableLog(UsageError):
    """No state could be parsed from some servers' logs. A run would wrongly blame them for the parser's failure.

    Args:
        samples: One line from each such log, by host.  Empty for an empty log.
        remedy: What the user should do about it.
    """

    def __init__(self, samples: Mapping[str, str], remedy: Text) -> None:
        self.samples = dict(samples)
        super().__init__("\n".join(_problem(host, line) for host, line in samples.items()), remedy=remedy)


class IncompleteLog(UsageError):
    """Some servers have reported nothing. `problems` says, by host, why their logs could not be read in full."""

    def __init__(self, problems: Mapping[str, str], logs: str) -> None:
        super().__init__(
            by_hosts(problems), remedy=f"{LOG_FILES_REMEDY}\n  No fault was injected. The logs are in {logs}."
        )


def by_hosts(problems: Mapping[str, str]) -> str:
    """Returns one line for each distinct problem, prefixed with the hosts that have it. `problems` is by host.

    >>> by_hosts({"n1": "no log", "n2": "no log"})
    'n1 and n2: no log'
    """
    hosts = {problem: [host for host in problems if problems[host] == problem] for problem in problems.values()}
    return "\n".join(f"{join_names(names)}: {problem}" for problem, names in hosts.items())


def sample_line(lines: Iterable[str]) -> str:
    """Returns the line that best shows what the parser missed: the last about an election, or else the last line."""
    texts = [line.strip() for line in lines if line.strip()]
    return next(filter(_ABOUT_ELECTIONS.search, reversed(texts)), texts[-1] if texts else "")


def exit_reason(lines: Iterable[str]) -> str:
    """Returns the log line that most likely says why a server exited, or "" if none does.

    That is the first of its final errors (see `error_lines`), or else its last error. Otherwise it is the first line
    with a word such as "invalid", because a long usage text may follow.

    >>> exit_reason(["starting", "flag provided but not defined: -x", "Usage:", "  --log-level  error, or warn"])
    'flag provided but not defined: -x'
    """
    texts = list(lines)
    if error := first_error(texts):
        return printable(error)
    errors = last_errors(texts, 1) or list(filter(_ERROR_WORDS.search, texts))
    return printable(errors[0].strip()) if errors else ""


def last_errors(lines: Sequence[str], count: int = ERRORS_QUOTED) -> list[str]:
    """Returns up to `count` of the last distinct errors in a log of any system, in the order of the log.

    Fatal errors take precedence, since a supervisor often logs further errors after its server has died.

    >>> last_errors(["FATAL: cannot lock", "ERROR: gave up after 1 s", "ERROR: gave up after 2 s", "bye"], 2)
    ['FATAL: cannot lock', 'ERROR: gave up after 2 s']
    """
    newest_first = [(index, line) for index, line in enumerate(lines) if not OF_ONE_SESSION.search(line)][::-1]
    indexes: dict[str, int] = {}
    for severity in (FATAL, ERROR):
        for index, line in newest_first:
            if len(indexes) < count and severity.search(line):
                indexes.setdefault(without_numbers(line), index)
    return [lines[index].strip() for index in sorted(indexes.values())]


def printable(line: str) -> str:
    """Returns the start of a log line, with spaces in place of control characters that a terminal would act on."""
    return "".join(char if char.isprintable() else " " for char in line[:LENGTH_MAX])


def _problem(host: str, line: str) -> str:
    """Returns the message for a host whose state could not be parsed. `line` is a sample, or "" for an empty log."""
    if not line:
        return f"{host}: the server has not reported its state"
    return f"{host}: cannot parse the server's state from its output, for example: {printable(line)}"
