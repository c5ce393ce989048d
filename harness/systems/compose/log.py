"""Parses a member's log with the reader that `onethrone import` has for its system.

The model.  The reader knows one server's messages at the default level, and names servers as the log does.  Each member
logs its own names when it starts.  So the members' parsers learn together which name stands for which host.

The rules:

1.  A line is dated by when it appeared, because a container may have any time zone.
2.  Starts and stops come from the host, not from the log.  Each process gets a new reader.  So does a shutdown, of
    which a reader would skip the rest: a leader may step down long before it exits.
3.  A leader whose name is unknown is left out.  The server then follows somebody, which accuses nobody.
4.  Of a system with many groups, one is judged.
5.  An entrypoint that starts its server in a loop hides each exit from the host.  So a start in the log, after a role
    and without a shutdown, is an exit of unknown cause.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from onethrone.harness.systems.containers import Service
from onethrone.harness.systems.logs import log_formats
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.reports import (
    HostTime,
    ProcessStarted,
    ProcessStopped,
    ReportedError,
    ServerReport,
    StateReport,
    UnreadableLine,
)
from onethrone.harness.systems.toml_system.log import WHEN_READ, PatternLogParser
from onethrone.harness.systems.toml_system.names import NameIndex

RESTARTED_INSIDE = "(the server was restarted from inside its container)"


class MemberNames(NameIndex):
    """The names of the members.  A service's own names come first, as in `db2`, `db2:7000` or `rabbit@db2`."""

    def __init__(self, services: Mapping[str, Service], *arguments: Any) -> None:
        """`services` are by host.  The other arguments are those of `NameIndex`."""
        super().__init__(*arguments)
        every = [name for one in services.values() for name in {one.name, *one.aliases}]
        self._own = {
            host: {name for name in (one.name, *one.aliases) if every.count(name) == 1}
            for host, one in services.items()
        }

    def _tests(self, name: str) -> Iterator[Callable[[str], bool]]:
        words = re.findall(r"[\w.-]+", name)
        yield lambda host: name in self._found.get(host, ())
        yield lambda host: any(f"{word}.".startswith(f"{own}.") for word in words for own in self._own[host])
        yield from super()._tests(name)

    def translated(self, state: StateReport, host: str) -> StateReport:
        """A report of the server on a host, with our ids for the system's own.  Rule 3."""
        leader = state.leader and self.resolve(state.leader, host)
        sender = state.deposed_by and self.resolve(state.deposed_by[1], host)
        return replace(
            state,
            at=WHEN_READ,
            leader=self.identity(host) if state.role == "LEADING" else leader or None,
            extra={key: value for key, value in state.extra.items() if key != "evidence"},
            group=None,
            deposed_by=(state.deposed_by[0], sender) if state.deposed_by and sender else None,
        )


class MemberLogParser(PatternLogParser):
    """Implements `LogParser`.  The file's own patterns still apply, such as those for errors.

    Args:
        new_reader: Creates the reader for one process.
        group: The group to judge, or "" if the system has only one.
        starts_once: Whether each process logs only one start, so that rule 5 applies.
    """

    names: MemberNames

    def __init__(
        self,
        new_reader: Callable[[], log_formats.MessageReader],
        group: str,
        *arguments: Any,
        starts_once: bool = True,
        **options: Any,
    ) -> None:
        self._new_reader = new_reader
        self._group = group or None
        self._starts_once = starts_once
        super().__init__(*arguments, **options)
        self._initial = None

    def _reset(self, *, started: bool = False) -> None:
        super()._reset(started=started)
        self._reader, self._has_joined = self._new_reader(), False

    def _line(self, text: str) -> Iterator[ServerReport]:
        yield from super()._line(text)
        for report in self._reader.read(parse_record(text), HostTime(wall_ns=time.time_ns())):
            if isinstance(report, log_formats.ServerNames) and report.is_self:
                for name in report.names:
                    self.names.learn(self._host, name)
            elif isinstance(report, StateReport) and report.group == self._group and report.granted is None:
                self._has_joined = self._has_joined or report.role != "LOOKING"
                yield from self._report(self.names.translated(report, self._host))
            elif isinstance(report, ProcessStopped):
                self._reader, self._has_joined = self._new_reader(), False
            elif isinstance(report, ProcessStarted) and self._has_joined and self._starts_once:
                self._has_joined = False
                yield ProcessStopped(WHEN_READ, {"last_lines": [RESTARTED_INSIDE]})
                yield ProcessStarted(WHEN_READ)
            elif isinstance(report, ReportedError):
                yield replace(report, at=WHEN_READ)
            elif isinstance(report, UnreadableLine):
                yield report
