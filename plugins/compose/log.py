"""Parses a member's log with the same reader that `onethrone import` uses for its system.

The reader understands one server's messages at the default log level, and refers to servers by the names in the log.
Each member logs its own names when it starts, so the members' parsers together learn which name belongs to which host.

The rules:

1.  A report gets the time at which its line appeared, because a container may use any time zone.
    `harness.runs.servers.line_times` refines that.
2.  Starts and stops come from the host, not from the log. Each process gets a new reader. So does a logged shutdown,
    because the old reader would skip the lines after it, and a leader may step down long before it exits.
3.  If a leader's name is unknown, the report only says that the server is a follower. This cannot cause a violation.
4.  In a system with many groups, only one group is checked.
5.  An entrypoint that restarts its server in a loop hides each exit from the host. So if the log shows a start after
    a role, with no shutdown in between, the server is taken to have exited for an unknown reason.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from onethrone.harness.systems.logs import log_formats
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.plugins.images.containers import Service
from onethrone.plugins.system_files.log import WHEN_READ, PatternLogParser
from onethrone.plugins.system_files.names import NameIndex
from onethrone.systems import (
    HostTime,
    ProcessStarted,
    ProcessStopped,
    ReportedError,
    ServerReport,
    StateReport,
    UnreadableLine,
)

RESTARTED_INSIDE = "(the server was restarted from inside its container)"


class MemberNames(NameIndex):
    """Maps names in logs to members. It also recognizes service names, as in `db2`, `db2:7000` or `rabbit@db2`."""

    def __init__(self, services: Mapping[str, Service], *arguments: Any) -> None:
        """`services` are by host.  The other arguments are those of `NameIndex`."""
        super().__init__(*arguments)
        every = [name for service in services.values() for name in {service.name, *service.aliases}]
        self._own = {
            host: {name for name in (service.name, *service.aliases) if every.count(name) == 1}
            for host, service in services.items()
        }

    def _tests(self, name: str) -> Iterator[Callable[[str], bool]]:
        """Yields predicates that say whether `name` refers to a given host, the most reliable first."""
        words = re.findall(r"[\w.-]+", name)
        yield lambda host: name in self._found.get(host, ())
        yield lambda host: any(f"{word}.".startswith(f"{own}.") for word in words for own in self._own[host])
        yield from super()._tests(name)

    def translated(self, state: StateReport, host: str) -> StateReport:
        """Returns a state report from `host` with the system's server names replaced by Onethrone's IDs.

        A leader whose name is unknown is left out. The report is timestamped when it is read.
        """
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
    """A `LogParser` that uses a log format's reader. The system file's patterns, such as for errors, also apply.

    Args:
        new_reader: Creates the reader for one process.
        group: The group to check, or "" if the system has only one.
        starts_once: True if each process logs only one start, so that another start means a restart inside the
            container.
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
        """Forgets the previous process's state, and creates a new reader."""
        super()._reset(started=started)
        self._reader, self._has_joined = self._new_reader(), False

    def _line(self, text: str) -> Iterator[ServerReport]:
        """Yields the reports for one log line, first from the file's patterns and then from the reader."""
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
