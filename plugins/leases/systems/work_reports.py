"""The controller's side of a candidate's work reports (`ACT` lines): validates their patterns, and parses the log.

The host matches, timestamps and collapses the lines (`work_reports_on_host`). So a candidate that prints `ACT` 100
times a second costs the controller nothing, and its log stays small. Hosts have no RE2, so `for_host` translates a
pattern for Python's `re`.

Only the `error` patterns are matched on the controller. Uncaught exceptions are found even without a pattern, because
an exception may stop the candidate's work but not its lease renewals, or the other way around. A line that is logged at
the warning or error level is only a symptom for "What happened" to quote, because faults make such lines normal.

>>> for_host(r"term (?<token>[[:digit:]]+) of \\Qa.b\\E\\z")
'term (?P<token>[0-9]+) of a\\\\.b\\\\Z'
"""

from __future__ import annotations

import re
import signal
import warnings
from collections import deque
from collections.abc import Iterator, Sequence
from typing import Annotated, Literal

import msgspec
import re2  # type: ignore[import-untyped]

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.systems.logs import log_layout
from onethrone.harness.systems.logs.log_parsing import LINE_MAX, ErrorLimiter, signature_of
from onethrone.nemesis.injector.server import exits
from onethrone.plugins.leases.systems.work_reports_on_host import NOT_ALONE, strip_escapes
from onethrone.plugins.system_files import patterns
from onethrone.plugins.system_files.commands_on_host import PREFIX
from onethrone.plugins.system_files.log import LOG, WHEN_READ
from onethrone.systems import HostTime, OpReport, ProcessStarted, ServerReport, UnreadableLine

HOW_TO_FLUSH = (
    "Flush the output after each line: print(..., flush=True), fflush(stdout), or Flush() on a buffered writer. Do "
    "not pipe the output through grep, sed or tee. Print one ACT line in each iteration of the work loop."
)
TOKEN_FORMAT = (
    "A fencing token must be a decimal integer, or a hexadecimal integer such as 0x1f. Print nothing after it on the "
    "line."
)
WHOLE_LINES = (
    "End all other output with a newline, including output on stderr. If your logger adds a prefix, or if this line "
    "is not meant as a marker, define patterns for the real marker lines in [patterns]."
)
NOT_RUN = (126, 127)
"""The exit codes of a shell that cannot run a command."""

_ENDED_ON_REQUEST = (0, 128 + signal.SIGTERM)
_TRACEBACK = "Traceback (most recent call last):"
_UNCAUGHT = re.compile(r"""panic: .|Exception in thread ".*" .|thread '.*' panicked """)
"""How Go, Java and Rust begin to report an exception. Python names it after its traceback."""
_WARNING = re.compile(
    r"""(?:\b(?:WARN|WARNING|ERROR|FATAL|CRITICAL)\b|level["=: ]+(?:warn|error|fatal)\w*|^[WEF]\d{4} .*?\])\W*(\w.*)"""
)
"""Captures the message after a warning or error level, in plain logs, logfmt, JSON and klog."""
_FIELDS = [re.compile(rf'\b{key}"?[=:] ?"((?:[^"\\]|\\.)+)"') for key in ("err(?:or)?", "(?:msg|message)")]
"""The fields of a structured line that are worth quoting, the best first."""

_POSIX_CLASSES = {
    "alnum": "0-9A-Za-z",
    "alpha": "A-Za-z",
    "blank": r" \t",
    "digit": "0-9",
    "graph": "!-~",
    "lower": "a-z",
    "print": " -~",
    "punct": r"!-/:-@\[-`{-~",
    "space": r"\s",
    "upper": "A-Z",
    "word": r"\w",
    "xdigit": "0-9A-Fa-f",
}
_RE2_SYNTAX = re.compile(r"\\Q(?P<quoted>.*?)(?:\\E|$)|\\.|\(\?<|\[:(?P<posix>[a-z]+):\]")


def for_host(pattern: str) -> str:
    """Translates an RE2 pattern to the syntax of Python's `re`. Syntax without an equivalent is left unchanged."""

    def translate(match: re.Match[str]) -> str:
        if match["quoted"] is not None:
            return re.escape(match["quoted"])
        if match["posix"] in _POSIX_CLASSES:
            return _POSIX_CLASSES[match["posix"]]
        return {r"\z": r"\Z", "(?<": "(?P<"}.get(match[0], match[0])

    return _RE2_SYNTAX.sub(translate, pattern)


def pattern_problems(key: str, pattern: object) -> Iterator[str]:
    """Yields the mistakes in a pattern for `act`, `lead`, `want` or `error`, worded to follow the key's name."""
    if key == "error":
        yield from patterns.problems(key, pattern)
    elif not isinstance(pattern, str) or not pattern.strip() or "\n" in pattern.strip("\n"):
        yield "must be a regular expression that matches a single line"
    else:
        yield from _regex_problems(key, pattern.strip("\n"))


def _regex_problems(key: str, pattern: str) -> Iterator[str]:
    """Yields the mistakes in a marker's regular expression: invalid in RE2 or in `re`, or with unknown groups."""
    try:
        groups = patterns.RegexPattern(pattern).fields
        with warnings.catch_warnings(action="error"):
            re.compile(for_host(pattern), re.ASCII)
    except re2.error as error:
        reason = error.args[0]
        yield f"is not a valid RE2 pattern: {reason.decode(errors='replace') if isinstance(reason, bytes) else reason}"
    except (re.error, Warning) as error:
        yield f"is matched on the hosts, so it must be valid in Python's re as well as in RE2: {error}"
    else:
        allowed = () if key == "want" else ("token",)
        for name in groups:
            if name not in allowed:
                yield f"has an unknown named group {name!r} (allowed: {', '.join(allowed) or 'none'})"


_Time = Annotated[int, msgspec.Meta(ge=0, le=1 << 60)]


class _Record(msgspec.Struct):
    """One of the JSON records that `candidate_on_host` writes to the log. Its module docstring has examples."""

    f: Literal["act", "lead", "want", "ready"] | None = None
    ready: bool = False
    since_ns: _Time = 0
    until_ns: _Time = 0
    token: int | None = None
    folded: int = 0
    gap_ns: int = 0
    unread_ns: _Time = 0
    last: bool = False
    started: int | None = None
    at_ns: _Time = 0
    exited: int | None = None
    probe: int | None = None
    output: str = ""
    buffered: int = 0
    unreadable: str = ""
    error: str = ""
    line: str = ""


def unwrap(line: str) -> str:
    """Returns the candidate's own output in a log line, without escape sequences, or "" for one of our records."""
    return "" if line.startswith(PREFIX) else strip_escapes(line)


def _warning_in(line: str) -> str | None:
    """Returns the message to quote if a line logs a warning or a handled error, or else None."""
    if warning := _WARNING.search(line, 0, LINE_MAX):
        return next((field[1] for key in _FIELDS if (field := key.search(warning[1]))), warning[1])
    return log_layout.message(line[:LINE_MAX]) if log_layout.is_plain_error(line[:LINE_MAX]) else None


class CandidateLogParser:
    """Parses a candidate's log, across its restarts. Implements `LogParser`.

    Args:
        errors: The patterns of `error`.
        probed: Whether the work reports come from a probe, and not from `ACT` lines.
    """

    path = LOG

    def __init__(self, errors: Sequence[patterns.Source] = (), *, probed: bool = False) -> None:
        self._patterns = patterns.PatternSet("patterns", {"error": errors})
        self._probed = probed
        self._errors, self._warnings = ErrorLimiter(), ErrorLimiter()
        self._in_traceback = False
        self._process_ns: int | None = None
        """When the candidate's current process started. None after it has exited."""
        self._last_lines: deque[str] = deque(maxlen=exits.SEARCHED_LINES)
        """The end of that process's output."""

    def parse(self, line: str) -> Iterator[ServerReport]:
        """Yields the reports in one log line: an error or warning of the candidate, or the content of a record."""
        if not line.startswith(PREFIX):
            yield from self._parse_output(strip_escapes(line))
            return
        try:
            record = msgspec.json.decode(line[len(PREFIX) :], type=_Record)
        except JSON_ERRORS:
            yield UnreadableLine(line[:LINE_MAX], "the record is corrupted")
            return
        if record.f == "ready":
            yield OpReport(HostTime(record.until_ns), "ready", {"ready": record.ready})
        elif record.f is not None:
            yield self._report(record.f, record)
        elif record.started is not None:
            self._process_ns = record.at_ns
            self._last_lines.clear()
            yield ProcessStarted(HostTime(record.at_ns), {"pid": record.started})
        elif record.exited is not None:
            self._process_ns = None
            # The injector reports the exit, but the last lines may not have been in the log by then.
            if self._last_lines and record.exited not in _ENDED_ON_REQUEST:
                cause = exits.quoted_lines(list(self._last_lines))[0]
                yield OpReport(WHEN_READ, "symptom", {"kind": "fatal", "line": cause})
        else:
            yield from self._problems(record)

    def _parse_output(self, text: str) -> Iterator[ServerReport]:
        """Yields the error or the warning in a line of the candidate's own output."""
        if text.strip():
            self._last_lines.append(text[:LINE_MAX].rstrip())
        if message := self._error_in(text):
            yield from self._errors.report(WHEN_READ, signature_of(message), text)
        elif not self._in_traceback and (warning := _warning_in(text)):
            for report in self._warnings.report(WHEN_READ, signature_of(warning), warning):
                yield OpReport(WHEN_READ, "symptom", {"kind": "warning", "line": report.line})

    def _error_in(self, text: str) -> str | None:
        """Returns the error message in a line of the candidate's output, or None if it has none.

        It finds the `error` patterns and uncaught exceptions. Lines must be passed in order, because it tracks Python
        tracebacks.
        """
        # The first line of a Python traceback that is not indented names the exception.
        ends_traceback = self._in_traceback and text[:1].strip() != "" and text != _TRACEBACK
        self._in_traceback = text == _TRACEBACK or (self._in_traceback and not ends_traceback)
        if self._patterns and (error := self._patterns.match_line(text).get("error")):
            return str(error["message"])
        return text if ends_traceback or _UNCAUGHT.match(text, 0, LINE_MAX) else None

    def _report(self, f: Literal["act", "lead", "want"], record: _Record) -> OpReport:
        """Converts an `act`, `lead` or `want` record to a report, with its time window, token and collapsed count."""
        fields: dict[str, int] = {} if f == "lead" else {"window_ns": max(0, record.until_ns - record.since_ns)}
        if record.token is not None:
            fields["token"] = record.token
        if record.folded:
            fields |= {"folded": record.folded, "gap_ns": record.gap_ns}
        if record.unread_ns:
            fields["unread_ns"] = record.unread_ns
        if record.last:
            fields["last"] = True
        process_ns = None if self._probed and f == "act" else self._process_ns
        return OpReport(HostTime(record.until_ns), f, fields, process_ns)

    def _problems(self, record: _Record) -> Iterator[ServerReport]:
        """Yields the report for a record about buffered output, a malformed line, a broken probe or an error."""
        if record.buffered:
            why = f"its output is buffered: {record.buffered} ACT lines arrived at once, so their timing is unknown"
            yield UnreadableLine(record.line, why, HOW_TO_FLUSH)
        elif record.unreadable == NOT_ALONE:
            yield UnreadableLine(record.line, NOT_ALONE, WHOLE_LINES)
        elif record.unreadable:
            yield UnreadableLine(record.line, record.unreadable, TOKEN_FORMAT if record.line else "")
        elif record.probe in NOT_RUN:
            why = f"the probe command cannot be run: {' '.join(record.output.split())}"
            yield UnreadableLine(record.output, why, "Correct `command` in [probe], or list its program in [programs].")
        elif record.error:
            yield from self._errors.report(WHEN_READ, signature_of(record.error), record.error)
