"""Reads and writes `incident.json`, the summary of imported logs. A run that repeats the incident has a copy.

Times are nanoseconds since the start of the imported history. `plugins.incidents.analysis.summarize` explains how the
summary is built.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from onethrone.checker.history import Time
from onethrone.harness.report.changes.record import LeaderChange
from onethrone.harness.util.filesystem import files

FILE_NAME = "incident.json"


class Leader(msgspec.Struct):
    """One server's time as the leader."""

    host: str
    epoch: int | None
    since: Time
    until: Time | None
    """When the server lost leadership, or None if it still leads when the logs end."""
    op: int
    seen_by: str
    """The server whose log shows this leadership: the leader itself, or else a follower."""
    group: str | None = None
    elected: Time | None = None
    """When the server won the election, if it became an established leader only later."""
    followers: dict[str, Time] = {}
    """When each other server first followed it."""
    ends_unseen: bool = False
    """Whether `until` is only its last sign of life."""


class Clue(msgspec.Struct):
    """A log line that may help to explain a gap: a symptom, a state change, a start or a stop."""

    host: str
    time: Time
    op: int
    kind: str
    """The kind of a symptom, or else the role that the server entered, "starting" or "down"."""
    line: str = ""
    peer: str | None = None
    duration_s: float | None = None
    group: str | None = None
    longest_s: float | None = None
    peer_name: str | None = None
    """What the line calls a peer that is no known server."""
    file: str = ""
    """The file that has the line. Empty if the history does not say."""
    logged: int | None = None
    """The line's own timestamp, if that differs from `time`, for example because its server's clock was corrected."""


class LeaderGap(LeaderChange):
    """A period without a leader, and what the logs show about it. The old leader may return without an election."""

    clues: list[Clue] = msgspec.field(default_factory=list)
    """The lines that show the cause, the most informative first."""
    hints: list[Clue] = msgspec.field(default_factory=list)
    """Other problems that were logged around the start of the gap, and may have caused it."""
    error_ns: int = 0
    """How far its length may be off, because its ends are on different clocks."""
    clocks: list[str] = msgspec.field(default_factory=list)
    """The servers whose logs show the start and the end of the gap. Has one entry if they are the same."""
    began_earlier: bool = False
    """Whether the old leader may have failed before any log shows it."""
    ended_earlier: bool = False
    """Whether the new leader may have been elected before any log shows it."""
    seen_by: list[str] = msgspec.field(default_factory=list)
    """The servers that were without a leader, or down."""
    down: list[str] = msgspec.field(default_factory=list)
    """The followers that were down when it began."""
    is_partial: bool = False
    """Whether the other servers may have had a leader all the time."""
    has_unnamed_successor: bool = False
    """Whether it ended when a server followed a leader that no log names."""
    fades_out: bool = False
    """Whether the gap ends at its last sign, because the logs continue for a long time without another."""
    is_same_leadership: bool = False
    """Whether the servers went back to the old leader, and no log shows a new election."""
    is_routine: bool = False
    """Whether it is only the short time in which the cluster started, or was shut down."""
    kept_running: bool = False
    """Whether the old leader's log continues without a restart."""
    failed_elections: int = 0
    """The most elections that one server began, or won, without a result."""
    at_least_ns: int | None = None
    at_most_ns: int | None = None
    """The true length lies between `at_least_ns` and this, whatever the clock errors. None means unknown."""
    figure_ns: int | None = msgspec.field(default=None, name="length_ns")
    """The length to display, or None if it is unknown."""
    last_seen: Time | None = None
    """The old leader's last sign of life."""
    began_unseen: bool = False
    """Whether no line shows the loss of the old leader, but only a later start or a successor."""
    is_uncertain: bool = False
    """Whether the time from `since` to `until` says little about its length, so that only the bounds count."""

    demoted: Time | None = None
    """When the old leader logged that it no longer led, if that was after its successor had taken over."""
    is_overlap: bool = False
    """Whether the old leader still led when its successor took over, and no line shows a time without a leader."""

    @property
    def is_failover(self) -> bool:
        """Whether one known server replaced another as the leader."""
        return None not in (self.old_leader, self.new_leader) and self.old_leader != self.new_leader

    @property
    def is_one_view(self) -> bool:
        """Whether only some servers are known to have had no leader, so that the cluster may have had one."""
        return self.is_partial or (len(self.seen_by) == 1 and self.old_leader is None)

    @property
    def weight_ns(self) -> int:
        """The length by which gaps are ranked: the lower bound if the gap is uncertain, else the displayed length."""
        return (self.at_least_ns if self.is_uncertain else self.figure_ns) or 0


class Flapping(msgspec.Struct):
    """Several losses of a leader in quick succession."""

    since: Time
    until: Time
    losses: int
    leaderless_ns: int
    group: str | None = None


class SymptomCount(msgspec.Struct):
    """How often one server logged one kind of symptom about one peer."""

    first: Clue
    last_time: Time
    count: int


class Incident(msgspec.Struct):
    """The summary of imported logs. Each list is in chronological order and covers all groups."""

    leaders: list[Leader] = []
    gaps: list[LeaderGap] = []
    flapping: list[Flapping] = []
    symptoms: list[SymptomCount] = []
    unestablished: list[str] = []
    """The servers that won an election, and were never established."""
    labels: dict[str, str] = {}
    """The display name of each group."""
    is_about_primaries: bool = False
    """Whether the leaders are primaries that the servers watch. They are named by address."""
    placeholders: list[str] = []
    """The addresses that were configured as a primary, never answered, and were replaced."""
    unfinished_transfer: list[Clue] = []
    """The lines about the last leadership transfer, if the logs show neither a new leader nor a failure after it."""
    length_ns: Time = 0
    is_complete: bool = True
    """False if there were too many leaders, so that the summary stops early, at `length_ns`."""

    @property
    def changes(self) -> list[LeaderChange]:
        """All leader changes in chronological order: the gaps, and an instant change for each other leader."""
        after_gaps = {gap.new_op for gap in self.gaps}
        starts = [
            LeaderChange(own.since, own.since, None, own.host, own.epoch, own.op, own.group, "start")
            for own in self.leaders
            if own.op not in after_gaps
        ]
        return sorted([*starts, *self.gaps], key=lambda change: change.since)


def write(folder: Path, incident: Incident) -> None:
    """Writes `incident.json` into the folder atomically. Raises OSError."""
    text = msgspec.json.format(files.saved_json(incident, FILE_NAME), indent=2)
    files.write_atomically(folder / FILE_NAME, text + b"\n")


def read(folder: Path) -> Incident | None:
    """Returns the incident that is saved in the folder, or None if the file is missing or corrupt."""
    return files.read_record(folder / FILE_NAME, Incident)


def copy(source: Path, target: Path) -> None:
    """Copies the incident in one folder to a run that repeats it, so that its report can compare the two."""
    if incident := read(source):
        write(target, incident)
