"""Explains what a system's parser finds in a recorded log, for `onethrone system check`.

The log may be a run's `server.log`, or one that was recorded elsewhere.  If the system is polled and the log holds none
of our polls, the whole text counts as the output of one poll.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from onethrone.harness.systems.interface import (
    ProcessStarted,
    ReportedError,
    ServerReport,
    StateReport,
    System,
    UnreadableLine,
)
from onethrone.harness.systems.toml_system.commands_on_host import PREFIX
from onethrone.harness.systems.toml_system.log import PatternLogParser
from onethrone.harness.systems.toml_system.system import TomlSystem


@dataclass(frozen=True)
class CheckedLine:
    """A line of the log in which the parser found something."""

    number: int
    text: str
    meaning: str
    leads: bool


class LogCheck:
    """Explains the log of one server."""

    def __init__(self, system: System, host: str, hosts: Iterable[str] = ()) -> None:
        """`hosts`: the whole ensemble, so that host names can replace the ids in the log."""
        self._system = system
        self._parser = system.log_parser(host)
        self._hosts = {system.identity(name): name for name in (host, *hosts)}

    def explain(self, text: str) -> Iterator[CheckedLine]:
        """Explain every line in which the parser finds something."""
        lines = text.split("\n")
        polls = isinstance(self._system, TomlSystem) and self._system.polls
        poll_parser = self._parser if polls and isinstance(self._parser, PatternLogParser) else None
        if poll_parser is not None and not any(PREFIX in line for line in lines):
            answer = PREFIX + json.dumps({"answer": text, "at_s": 0, "took_s": 0})
            reports = [
                report for line in (PREFIX + '{"ready": true}', answer, answer) for report in poll_parser.parse(line)
            ]
            if not isinstance(reports[-1], ProcessStarted):
                yield self._explain(1, text.strip(), reports[-1:])
            return
        for number, line in enumerate(lines, 1):
            reports = list(self._parser.parse(line))
            if any(not isinstance(report, ProcessStarted) for report in reports):
                output = "" if poll_parser is None else " ".join(poll_parser.unwrap(line).split())
                yield self._explain(number, f"poll: {output}" if output else line.strip(), reports)

    def unmatched(self) -> Iterator[tuple[str, str]]:
        """The keys and the texts of the patterns that never matched."""
        if isinstance(self._parser, PatternLogParser):
            yield from ((key, text) for _, key, text in self._parser.unmatched())

    def _explain(self, number: int, text: str, reports: list[ServerReport]) -> CheckedLine:
        meaning = ", ".join(filter(None, map(self._describe, reports)))
        leads = any(isinstance(report, StateReport) and bool(report.established) for report in reports)
        return CheckedLine(number, text, meaning, leads)

    def _describe(self, report: ServerReport) -> str:
        if isinstance(report, ReportedError):
            return f"error: {report.signature}"
        if isinstance(report, UnreadableLine):
            return f"cannot be read: {report.why}"
        if not isinstance(report, StateReport):
            return ""
        epoch_word = self._system.profile().epoch_word
        epoch = f"an unknown {epoch_word}" if report.epoch is None else f"{epoch_word} {report.epoch}"
        if report.role == "LEADING":
            meaning = f"leads {epoch}" if report.established else "may still lead"
        elif report.role == "FOLLOWING":
            meaning = f"follows {self._name(report.leader)} in {epoch}"
        else:
            meaning = "has no leader"
        vote = report.granted
        return (
            meaning if vote is None else f"{meaning}, votes for {self._name(vote.leader)} in {epoch_word} {vote.epoch}"
        )

    def _name(self, identity: str | None) -> str:
        if identity is None:
            return "an unknown leader"
        unknown_id = f"{identity!r} (the id of no server)" if isinstance(self._system, TomlSystem) else identity
        return self._hosts.get(identity, unknown_id)  # other systems derive ids from addresses, which we do not know
