"""What a system's reader makes of a recorded log, in words.

The log may be the `server.log` of a run, or what somebody recorded without us.  Where the system is asked, and the log
holds no answers of ours, the whole of it is one answer.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from onethrone.harness.systems.base import (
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
class ExplainedLine:
    """A line of the log that says something."""

    number: int
    text: str
    words: str
    leads: bool


class LogExplainer:
    """The log of one host's server."""

    def __init__(self, system: System, host: str, hosts: Iterable[str] = ()) -> None:
        """`hosts`: the ensemble's, whose names replace the ids in the log."""
        self._system = system
        self._log = system.log_parser(host)
        self._hosts = {system.identity(name): name for name in (host, *hosts)}

    def read(self, text: str) -> Iterator[ExplainedLine]:
        """Every line that says something."""
        lines = text.split("\n")
        asks = isinstance(self._system, TomlSystem) and self._system.asks
        if asks and isinstance(self._log, PatternLogParser) and not any(PREFIX in line for line in lines):
            said = self._log.understand(text, in_answer=True)
            if said is not None:
                yield self._understood(1, text.strip(), [said])
            return
        for number, line in enumerate(lines, 1):
            found = list(self._log.parse(line))
            if any(not isinstance(statement, ProcessStarted) for statement in found):
                yield self._understood(number, line.strip(), found)

    def unmatched(self) -> Iterator[tuple[str, str]]:
        """The keys and the texts of the patterns that never matched."""
        for key, patterns in self._log.patterns.items() if isinstance(self._log, PatternLogParser) else ():
            yield from ((key, pattern.text) for pattern in patterns if not pattern.matches)

    def _understood(self, number: int, text: str, found: list[ServerReport]) -> ExplainedLine:
        words = [words for statement in found if (words := self._words(statement))]
        leads = any(isinstance(statement, StateReport) and bool(statement.established) for statement in found)
        return ExplainedLine(number, text, ", ".join(words), leads)

    def _words(self, statement: ServerReport) -> str:
        if isinstance(statement, ReportedError):
            return f"complains: {statement.signature}"
        if isinstance(statement, UnreadableLine):
            return f"cannot be read: {statement.why}"
        if not isinstance(statement, StateReport):
            return ""
        word = self._system.profile().epoch_word
        epoch = f"an unknown {word}" if statement.epoch is None else f"{word} {statement.epoch}"
        if statement.role == "LEADING":
            words = f"leads {epoch}" if statement.established else "may still lead"
        elif statement.role == "FOLLOWING":
            words = f"follows {self._name(statement.leader)} in {epoch}"
        else:
            words = "has no leader"
        vote = statement.granted
        return words if vote is None else f"{words}, votes for {self._name(vote.leader)} in {word} {vote.epoch}"

    def _name(self, identity: str | None) -> str:
        if identity is None:
            return "an unknown leader"
        stranger = f"{identity!r} (the id of no server)" if isinstance(self._system, TomlSystem) else identity
        return self._hosts.get(identity, stranger)  # other systems derive ids from addresses, which we do not know
