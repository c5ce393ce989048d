"""Finds the time in which a leader logged nothing, in a log that has a periodic heartbeat line (`contact`).

Patroni logs a heartbeat every 10 seconds, and logs no stall of its own. So a stall shows only as a silence:

    08:00:10 no action. I am (a), the leader with the lock
    08:00:20 no action. I am (a), the leader with the lock
             etcd.EtcdKeyNotFound: Key not found : /service/books/leader
    08:01:02 failed to update leader lock                                      <- a `silence` of 42 s

A silence alone proves nothing, because somebody may have removed lines. `plugins.incidents.analysis.causes` decides
whether the lines after it confirm a stall.

A line without a timestamp normally belongs to the line before it. But a heartbeat has no stack trace, so the
exception above is a part of what happened next, and gets the time of the next line.
"""

from __future__ import annotations

from dataclasses import replace

from onethrone.harness.systems.logs.log_formats import STORE_KINDS, Record, Report, Symptom
from onethrone.systems import HostTime, StateReport

DEFAULT_INTERVAL_S = 10.0
"""The assumed time between two heartbeats, until the log shows the real one. This is Patroni's default `loop_wait`."""
INTERVALS_MIN = 2.5
"""A silence lasts at least this many intervals. One request that times out delays the next line by less."""
SILENCE_MIN_S = 20.0
"""The shortest silence that is reported, in seconds. No Patroni lock expires sooner."""
SILENCE_MAX_S = 600.0
"""The longest silence that is reported. A longer gap more likely means that lines are missing or were not logged."""
POSTPONED_MAX = 20
"""Maximum number of symptoms that wait for the timestamp of the next line."""


class Heartbeats:
    """Tracks the heartbeats in one server's log, and reports a `silence` symptom when a leader's heartbeats stop."""

    def __init__(self) -> None:
        self._interval_s = DEFAULT_INTERVAL_S
        self._heartbeat_s: float | None = None
        """The time of the last heartbeat. None if there was none, or if the DCS has failed since."""
        self._layout = ""
        """The layout of the heartbeats. Lines in another layout are from another process, such as PostgreSQL."""
        self._last_line_s = 0.0
        self._is_leader = False
        self._follows_heartbeat = False
        self._postponed: list[Symptom] = []

    def read(self, record: Record, at: HostTime, reports: list[Report]) -> list[Report]:
        """Takes the next log line and its reports, and returns the reports to pass on now.

        If the line ends a leader's unusual silence, a `silence` symptom is added. The symptoms of a line without a
        timestamp that follows a heartbeat are held back, and get the time of a later line.
        """
        symptoms = [report for report in reports if isinstance(report, Symptom)]
        others = [report for report in reports if not isinstance(report, Symptom)]
        if record.time is None and self._follows_heartbeat and not others:
            self._postponed = [*self._postponed, *symptoms][:POSTPONED_MAX]
            return []
        symptoms = [*(replace(symptom, at=at) for symptom in self._postponed), *symptoms]
        self._postponed = []
        now_s = (at.wall_ns or 0) / 1e9
        self._follows_heartbeat = record.time is not None and any(symptom.kind == "contact" for symptom in symptoms)
        if self._follows_heartbeat:
            self._note_heartbeat(record, now_s)
        elif record.time is not None and record.layout == self._layout:
            silence_s, self._last_line_s = now_s - self._last_line_s, now_s
            if self._is_leader and self._is_unusual(silence_s):
                symptoms.insert(0, Symptom(at, "silence", "", duration_s=round(silence_s, 3)))
        if any(symptom.kind in STORE_KINDS for symptom in symptoms):
            self._heartbeat_s = None  # from now on, the server may be silent because it waits for its DCS
        for report in others:
            if isinstance(report, StateReport):
                self._is_leader = report.role == "LEADING"
        return [*symptoms, *others]

    def _note_heartbeat(self, record: Record, now_s: float) -> None:
        """Records a heartbeat at `now_s`, and takes the time since the previous heartbeat as the new interval."""
        if self._heartbeat_s is not None and now_s > self._heartbeat_s:
            self._interval_s = now_s - self._heartbeat_s
        self._heartbeat_s = self._last_line_s = now_s
        self._layout = record.layout

    def _is_unusual(self, silence_s: float) -> bool:
        """Returns True if heartbeats were expected, and a silence of this many seconds suggests a stall."""
        shortest_s = max(SILENCE_MIN_S, INTERVALS_MIN * self._interval_s)
        return self._heartbeat_s is not None and shortest_s <= silence_s <= SILENCE_MAX_S
