"""Guesses a first fault schedule for an incident from its logs, and writes a plan that runs the schedule.

Logs do not name faults, but they show that a server was *absent*: it restarted, lost leadership, or lost its leader
while the other servers kept theirs. Each absence becomes one fault on a server of the same role.

    its own log shows                                    fault
    a full disk, a failing one, or a slow sync           disk-full, disk-failing, disk-slow
    a slow, unreachable or failing lock service          slow-store, refuse
    that it could not renew its lease in time            slow-store
    that it was removed as a member                      remove-member
    a shutdown, and perhaps a start                      stop
    a start with no shutdown before it                   kill; wipe if it started without its data
    a handover                                           step-down
    a stall, or silence for most of its absence          pause
    a silence, and then that its lock was gone           pause
    that it ran, without its peers, for most of it       partition
    nothing, and the others' connections were closed     kill
    nothing, and the others timed out                    partition, though a pause or a dead host looks the same
    anything, and the others could not resolve its name  dns, in addition to any of the above

The rules:

1.  If several faults would leave the same logs, a comment in the schedule names the alternatives.
2.  Faults keep their order and their overlaps. The time between them is left out, and long faults are shortened.
3.  The lab's timeouts differ from the user's. So a fault that caused a leader change stays active until the cluster
    has a leader again. A fault that only a timeout reveals outlasts that timeout and the retries that the log shows.
4.  There is no fault without evidence. A leader that resigned, or failed in a way that we cannot inject, gets no
    fault. Neither does an address that never answered and was then removed from the configuration.
5.  The schedule has to run. If our setup of the system does not support a fault, the most similar fault replaces it.
6.  A Sentinel is neither the primary that it watches nor a replica, so its faults target a Sentinel.
"""

from __future__ import annotations

import math
import re
import textwrap
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice, pairwise
from pathlib import Path
from typing import Any, NamedTuple

import tomli_w

from onethrone.checker.history import History, read
from onethrone.checker.model.extensions import parse_run
from onethrone.checker.model.schema import RunOp
from onethrone.checker.text.plural import plural
from onethrone.errors import UsageError
from onethrone.harness.plan import file
from onethrone.harness.plan.options import NemesisPlan
from onethrone.harness.plan.schema import HostsPlan, Plan, host_names, system_of
from onethrone.harness.plan.written_schedule import GUESS_NAME
from onethrone.harness.systems import oldest_releases, registry
from onethrone.harness.systems.logs.log_parsing import failure_kind, printable, shorten
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.formats import durations
from onethrone.nemesis.faults import conflicts
from onethrone.plugins.incidents.analysis.summary_file import Incident, LeaderGap
from onethrone.plugins.incidents.imported import imported_of
from onethrone.plugins.incidents.log_formats import CLOSED_KINDS, HINT_KINDS, STORES
from onethrone.plugins.incidents.report.wording import QUOTE_MAX
from onethrone.systems import Ensemble

FAULTS_MAX = 12
EVENTS_MAX = 200_000
"""Maximum number of ops that are read. Later ops do not affect the guess."""
ABSENCES_MAX = 200
"""Maximum number of absences of each sort and server that are considered."""
SERVERS_MAX = 9
LENGTH_MAX_S = 30.0
"""Maximum length of a fault, or of several that overlap."""
NEAR_S = 2.0
"""Two events this close may be the same moment: servers notice a failure at different times."""
NOTICE_S = 15.0
"""A running server notices that it is isolated within this many seconds of the other servers."""
SYNC_MIN_S = 5.0
"""A sync that takes this long is an incident by itself."""
RETRY_MAX_S = 180.0
"""Maximum time for which a leader is assumed to have retried requests to the lock service."""

_TIMED_OUT = ("partition", "pause", "dns", "slow-store", "refuse")
"""The faults that a system notices only after a timeout."""
_LOST = (*CLOSED_KINDS, "peer-timeout", "peer-unresolved", "peer-lost")
_ISOLATED = "kept running, but lost contact with its peers"
_TIMEOUTS = ("peer-timeout", "leader-timeout", "lost-quorum")
_OTHER_REASONS = (*CLOSED_KINDS, "peer-unresolved", "bad-certificate", "failure", "fatal")
_DISK_FAULTS = {"disk-full": "disk-full", "disk-failed": "disk-failing"}
_LEASE_FAULTS = {
    "peer-refused": "refuse",
    "peer-closed": "refuse",
    "peer-timeout": "partition",
    "peer-lost": "partition",
}
_STAND_INS = {"dns": "refuse", "remove-member": "stop", "step-down": "stop", "wipe": "kill"}
"""Maps each fault type that some runs do not support to the most similar type that all runs support."""
_NO_FAULT = ""
"""The fault type of an absence that explains other absences, but that no fault can reproduce."""
_DNS_ANSWERS = {"timeout": "i/o timeout", "servfail": "server misbehaving|Temporary failure"}


class LoggedEvent(NamedTuple):
    """Something that one server logged. `kind` is a symptom's, or started, stopped, looking, following or leading."""

    at_s: float
    kind: str
    detail: Any = None
    """The release of a start, the length of a stall in seconds, or the leader that a state names."""
    line: str = ""

    @property
    def is_leaderless(self) -> bool:
        """Whether it is a state that names no leader. Some systems' followers never name one."""
        return self.kind in ("looking", "following") and self.detail is None


@dataclass
class Absence:
    """A period in which a server did not take part in the cluster, and the fault that would explain it."""

    host: str
    since_s: float
    until_s: float | None
    """None if the logs do not show its return."""
    type: str
    evidence: str
    """What the logs show, as the rest of a sentence that starts with the server."""
    alternatives: Sequence[str] = ()
    """Other fault types that would leave the same logs."""
    is_uncertain: bool = False
    """Whether any other absence at about the same time would explain this absence."""
    led: bool = False
    moved_the_lead: bool = False
    is_watcher: bool = False
    """Whether the server only watches the primary."""
    unnoticed_s: float = 0.0
    """How long the fault has to last before a log shows it."""
    least_s: float = 1.0
    """The minimum length of the fault, however short the logs make it look."""
    params: dict[str, Any] = field(default_factory=dict)
    stands_in_for: str = ""
    """The fault that the logs suggest, if the plan cannot inject that."""

    @property
    def end_s(self) -> float:
        """The end of the absence: `until_s`, or if that is unknown, a time late enough for any election."""
        return self.since_s + LENGTH_MAX_S if self.until_s is None else max(self.until_s, self.since_s)


def write(folder: Path, incident: Incident) -> None:
    """Writes `schedule.toml` if the logs suggest any fault, and also `plan.toml` if a run can start the system.

    Args:
        folder: An imported folder, with its history.
        incident: The summary of that history.

    Raises:
        OSError: A file cannot be written.
    """
    history = read(folder)
    run = parse_run(next(iter(history)).value)
    absences = _Logs(run, history, incident).absences()
    if not absences:
        return
    plan, remark = _plan(run)
    if plan is not None:
        impossible = _impossible_fault_types(plan)
        if conflicts({absence.type for absence in absences}):
            impossible.add("wipe")  # a wipe needs a working disk, so it cannot be combined with a disk fault
        absences = _with_stand_ins(absences, impossible, incident.gaps)
    detect_s = _detect_s(plan.system if plan else run.system)
    for absence in absences:
        if absence.type in _TIMED_OUT and absence.moved_the_lead:
            absence.least_s = max(absence.least_s, detect_s + 1)
        elif absence.type in _TIMED_OUT:
            absence.unnoticed_s = detect_s
        elif absence.type == "disk-slow" and absence.led:
            absence.params["delay_ms"] = max(absence.params["delay_ms"], round(1500 * detect_s))
            absence.least_s = 1.5 * detect_s
    failovers_s = [gap.since / 1e9 for gap in incident.gaps if gap.is_failover]
    if left_out := sum(not _has_absence_near(at_s, absences) for at_s in failovers_s):
        remark = f"It has no fault for {left_out} of the {plural(len(failovers_s), 'failover')} in the logs. {remark}"
    longest = max(incident.gaps, key=lambda gap: gap.length_ns, default=None)
    text = _schedule(absences, longest.since / 1e9 if longest else 0, remark)
    files.write_atomically(folder / GUESS_NAME, text.encode())
    if plan is not None:
        file.save(plan, folder / "plan.toml")


def _has_absence_near(at_s: float, absences: list[Absence]) -> bool:
    """Returns True if some server was absent at about this time, which may explain a failover then."""
    return any(absence.since_s - NOTICE_S <= at_s <= absence.end_s + NOTICE_S for absence in absences)


def _detect_s(system: str) -> float:
    """Returns the seconds that a system needs to notice a fault.

    For a system that we cannot run, this is the default lease duration of client-go.
    """
    try:
        return registry.create(system, None, Ensemble({})).profile().timing.detect_s
    except UsageError:
        return NOTICE_S


# ---- who was absent, and why -----------------------------------------------------------------------------------------


class _Logs:
    """Finds absences in each server's own events and in what the other servers logged about it."""

    def __init__(self, run: RunOp, history: History, incident: Incident) -> None:
        self._incident = incident
        self._has_followers = run.standing_leader
        self._group: str | None = None
        """The group that is examined, if there are several: the first in which a follower reports."""
        self._own: dict[str, list[LoggedEvent]] = {host: [] for host in run.ensemble}
        self._about: dict[str, list[LoggedEvent]] = {host: [] for host in run.ensemble}
        self._lookups: list[LoggedEvent] = []
        """The failed lookups of all servers, each with the host whose name it was, if that is known."""
        for op in islice(history, EVENTS_MAX):
            if op.f == "state" and op.value["role"] == "FOLLOWING":
                self._group = op.value.get("group")
                break
        self._gaps = [gap for gap in incident.gaps if self._group in (None, gap.group)]
        for op in islice(history, EVENTS_MAX):
            if isinstance(op.process, str) and op.process in self._own:
                self._add(op.process, op.f, op.time / 1e9, op.value or {})

    def _add(self, host: str, f: str, at_s: float, value: dict[str, Any]) -> None:
        """Records an op as an event of the host that logged it, and of the peer that it is about."""
        if f == "symptom" and value["kind"] not in ("led-before", "primary-seen", "silence", *HINT_KINDS):
            line, peer = value.get("line", ""), value.get("peer") or ""
            if value["kind"] == "removed":
                self._about.get(peer or value.get("peer_name", host), []).append(
                    LoggedEvent(at_s, "removed", line=line)
                )
                return
            if value["kind"] == "primary-set":
                is_placeholder = value.get("peer_name", "").replace(" ", ":") in self._incident.placeholders
                self._own[host].append(LoggedEvent(at_s, "placeholder" if is_placeholder else "primary"))
                return
            placeholders = [address.rpartition(":")[0] for address in self._incident.placeholders]
            if value["kind"] == "peer-unresolved" and value.get("peer_name") not in placeholders:
                self._lookups.append(LoggedEvent(at_s, "peer-unresolved", peer, line))
            self._own[host].append(LoggedEvent(at_s, value["kind"], value.get("duration_s"), line))
            self._about.get(peer, []).append(LoggedEvent(at_s, value["kind"], line=line))
        elif f in ("started", "stopped"):
            self._own[host].append(LoggedEvent(at_s, f, value.get("version")))
        elif f == "state" and self._group in (None, value.get("group")):
            kind = {"LEADING": "leading", "LOOKING": "looking"}.get(value["role"], "following")
            self._own[host].append(LoggedEvent(at_s, kind, value.get("leader")))

    def absences(self) -> list[Absence]:
        """Returns all absences in order of their start, without those that other absences explain."""
        absences = [absence for host in self._own for absence in islice(self._stated_problems(host), ABSENCES_MAX)]
        restarts = [absence for host in self._own for absence in islice(self._restarts(host), ABSENCES_MAX)]
        absences += [restart for restart in restarts if not any(_leads_to(other, restart) for other in absences)]
        candidates = [
            *(absence for host in self._own for absence in islice(self._follower_absences(host), ABSENCES_MAX)),
            *islice((self._leader_absence(gap) for gap in self._gaps if self._is_due_to_leader(gap)), ABSENCES_MAX),
            *(absence for host in self._own for absence in islice(self._absences_seen_by_peers(host), ABSENCES_MAX)),
        ]
        for absence in sorted(candidates, key=lambda absence: (absence.is_uncertain, absence.since_s)):
            if not self._is_explained(absence, absences):
                absences.append(absence)
        absences = [absence for absence in absences if absence.type != _NO_FAULT]
        for absence in absences:
            self._set_role(absence)
        for first, second in pairwise(sorted((a for a in absences if a.led), key=lambda absence: absence.since_s)):
            # Each of the two servers led its own group, but a schedule can target only one leader at a time.
            if self._incident.labels and second.since_s - first.since_s < NEAR_S:
                second.led = second.moved_the_lead = False
        absences += islice(self._dns_failures(absences), ABSENCES_MAX)
        absences.sort(key=lambda absence: absence.since_s)
        return self._without_final_shutdown(absences)

    def _is_explained(self, absence: Absence, others: list[Absence]) -> bool:
        """Returns True if the absence is a part or a consequence of the other absences.

        For example, a leader that has lost its quorum looks isolated.
        """
        if not self._has_followers:  # a watcher's failure does not explain the primary's
            others = [other for other in others if (other.host in self._own) == (absence.host in self._own)]
        margin_s = NOTICE_S if absence.is_uncertain else 0
        gone = {other.host for other in others if other.since_s - NEAR_S <= absence.since_s <= other.end_s + margin_s}
        if absence.is_uncertain:
            return bool(gone) or any(absence.since_s <= other.since_s <= absence.end_s for other in others)
        return absence.host in gone or (absence.type == "partition" and 2 * len(gone) >= len(self._own))

    def _set_role(self, absence: Absence) -> None:
        """Sets whether the absent server was the leader, and whether its absence caused a leader change."""
        absence.is_watcher = not self._has_followers and absence.host in self._own
        if absence.is_watcher:
            return
        for gap in self._incident.gaps:
            before_s = NEAR_S if self._group in (None, gap.group) else NOTICE_S
            may_have_led = gap.old_leader == absence.host or (gap.old_leader is None and gap.cause == "disconnected")
            if may_have_led and -before_s <= gap.since / 1e9 - absence.since_s <= NOTICE_S:
                absence.led = True
                absence.moved_the_lead |= gap.new_leader not in (None, absence.host)
        absence.led |= absence.type in _DISK_FAULTS.values() and absence.host in self._incident.unestablished
        if not self._incident.labels:  # with many groups, every server leads some
            earlier = [leader for leader in self._incident.leaders if leader.since / 1e9 <= absence.since_s]
            absence.led |= bool(earlier) and earlier[-1].host == absence.host and earlier[-1].until is None

    def _without_final_shutdown(self, absences: list[Absence]) -> list[Absence]:
        """Returns the absences without a final shutdown of the cluster, which is no fault."""
        final = [absence for absence in absences if absence.type == "stop" and absence.until_s is None]
        if 2 * len(final) <= sum(map(bool, self._own.values())) or len(final) < 2:
            return absences
        return [absence for absence in absences if absence.since_s < final[0].since_s - 0.001]

    def _stated_problems(self, host: str) -> Iterator[Absence]:
        """Yields the absences that lines state explicitly: disk and lock service problems, and a removal.

        Slow syncs are common, so a slow sync counts only if it is long or caused a gap.
        """
        own, gaps = self._own[host], [gap for gap in self._incident.gaps if gap.clues and gap.clues[0].host == host]
        for symptom, fault_type in _DISK_FAULTS.items():
            for events in _periods([event for event in own if event.kind == symptom]):
                is_long = events[-1].at_s - events[0].at_s > LENGTH_MAX_S
                until_s = self._return_s(host, events[-1:]) or (events[-1].at_s if is_long else None)
                yield Absence(host, events[0].at_s, until_s, fault_type, _logged(events[0].line))
        blamed_s = {gap.clues[0].time / 1e9 for gap in gaps if gap.cause == "disk-slow"}
        syncs = [e for e in own if e.kind == "slow-disk" and (e.at_s in blamed_s or (e.detail or 0) >= SYNC_MIN_S)]
        for events in _periods(syncs):
            slow_s = max(event.detail or SYNC_MIN_S for event in events)
            since_s, params = events[0].at_s - (events[0].detail or 0), {"delay_ms": round(min(slow_s, 600) * 1000)}
            yield Absence(host, since_s, events[-1].at_s, "disk-slow", _logged(events[0].line), params=params)
        if removal := self._removal(host):
            stays = any(event.kind != "stopped" for event in _between(own, removal.at_s, removal.at_s + NOTICE_S)[-1:])
            how = {"removed": "running"} if stays else {}
            yield Absence(host, removal.at_s, None, "remove-member", "was removed from the cluster", params=how)
        # One line may explain a gap in each group that the server led, but it shows only one fault.
        for gap in {(gap.old_leader, gap.clues[0].op): gap for gap in reversed(gaps)}.values():
            clue = gap.clues[0]
            fault_type = (
                _LEASE_FAULTS.get(failure_kind(clue.line), _NO_FAULT) if gap.cause == "store-lost" else _NO_FAULT
            )
            others = ["refuse", "slow-store"] if fault_type == "partition" else []
            is_slow = gap.cause == "store-slow" or clue.kind == "renewal-timeout"
            fault_type, others = ("slow-store", ["partition"]) if is_slow else (fault_type, others)
            if gap.cause == "store-error":
                fault_type = "refuse"  # requests fail at once, as they did in the incident
            if is_slow or gap.cause in ("store-error", "store-lost", "bad-certificate"):
                since_s, victim = min(gap.since, clue.time) / 1e9, gap.old_leader or host
                failures = [e for e in own if e.kind.startswith("store-") and e.at_s <= gap.since / 1e9]
                retried_s = min(RETRY_MAX_S, gap.since / 1e9 - _periods(failures)[-1][0].at_s) if failures else 0
                evidence, until_s = _logged(clue.line), gap.until / 1e9
                yield Absence(victim, since_s, until_s, fault_type, evidence, others, least_s=retried_s + 1)

    def _removal(self, host: str) -> LoggedEvent | None:
        """Returns the event of the host's removal from the cluster, or None if there is none.

        A removal that only cleaned up after a failure or a shutdown does not count.
        """
        removal = next((event for event in self._about[host] if event.kind == "removed"), None)
        if removal is None or any(gap.cause == "removed" and gap.old_leader in (host, None) for gap in self._gaps):
            return removal
        before = _between(self._about[host], removal.at_s - 10 * LENGTH_MAX_S, removal.at_s)
        was_lost = [event.kind in _LOST for event in before if event.kind in (*_LOST, "peer-back")][-1:] == [True]
        stops = any(event.kind == "stopped" for event in _between(self._own[host], 0, removal.at_s + NOTICE_S)[-3:])
        return None if was_lost or stops else removal

    def _dns_failures(self, absences: list[Absence]) -> Iterator[Absence]:
        """Yields a DNS fault for each period in which a name did not resolve.

        Lookups during the cluster's startup are ignored, because a pod has no name before it runs.
        """
        booted_s = max((gap.until / 1e9 for gap in self._gaps if gap.is_routine and gap.new_leader), default=-math.inf)
        for events in _periods([event for event in self._lookups if event.at_s > booted_s + NEAR_S]):
            first, hosts = events[0], {event.detail for event in events} - {""}
            times = {event.at_s for event in events}
            answer = next((name for name, words in _DNS_ANSWERS.items() if re.search(words, first.line)), "nxdomain")
            ends_s = [other.until_s or 0 for other in absences if other.since_s <= first.at_s <= other.end_s]
            ends_s += [
                gap.until / 1e9 for gap in self._gaps if gap.cause == "unresolved" and gap.clues[0].time / 1e9 in times
            ]
            evidence = f'had a hostname that did not resolve: "{shorten(first.line, QUOTE_MAX)}"'
            host, until_s = hosts.pop() if len(hosts) == 1 else "A server", max([events[-1].at_s, *ends_s])
            is_watcher = not self._has_followers and host in self._own
            yield Absence(host, first.at_s, until_s, "dns", evidence, is_watcher=is_watcher, params={"answer": answer})

    def _restarts(self, host: str) -> Iterator[Absence]:
        """Yields an absence for each restart of the host, and for a final shutdown."""
        events = self._own[host]
        stop: LoggedEvent | None = None
        version, is_misconfigured = "", False
        for index, event in enumerate(events):
            if event.kind == "placeholder":
                is_misconfigured = True  # the next start only brings the right address
            elif event.kind == "stopped":
                stop = stop or event
            elif event.kind == "started":
                if not is_misconfigured and (index or self._was_missed(host, event.at_s)):
                    last = events[index - 1] if index else LoggedEvent(0.0, "unlogged")
                    yield self._restart(host, stop, last, events[index : index + 20], version)
                stop, version, is_misconfigured = None, event.detail or version, False
        if stop:
            yield Absence(host, stop.at_s, None, "stop", "shut down")

    def _was_missed(self, host: str, start_s: float) -> bool:
        """Returns True if the host was already running before the start with which its log begins.

        The evidence is that the host was the leader, or that connections to it broke.
        """
        led = any(gap.old_leader == host and gap.since / 1e9 < start_s for gap in self._incident.gaps)
        is_boot = any(gap.cause == "start" for gap in self._gaps[:1])
        broke = any(event.kind in CLOSED_KINDS for event in _between(self._about[host], 0, start_s - NEAR_S))
        return led or (broke and not is_boot and bool(self._gaps))

    def _restart(
        self, host: str, stop: LoggedEvent | None, last: LoggedEvent, new_life: list[LoggedEvent], version: str
    ) -> Absence:
        """Returns the absence for one restart, as a stop, kill or wipe fault.

        Args:
            stop: The clean shutdown before the restart, if there was one.
            last: The last event before the restart.
            new_life: The first events of the new process, beginning with its start.
            version: The release that ran before the restart.
        """
        start = new_life[0]
        if stop:
            absence = Absence(host, stop.at_s, start.at_s, "stop", "shut down and restarted")
        else:
            since_s = self._first_missed_s(host, last.at_s, start.at_s)
            absence = Absence(host, since_s, start.at_s, "kill", "restarted, apparently without a clean shutdown")
        if any(event.kind == "no-data" and event.at_s <= start.at_s + NOTICE_S for event in new_life):
            absence.type, absence.evidence = "wipe", f"{absence.evidence}, without its data"
        elif version and start.detail not in (None, version):
            absence.evidence += (
                f', and changed from version {version} to {start.detail}; consider type = "upgrade" with a `version`'
            )
        return absence

    def _first_missed_s(self, host: str, last_s: float, start_s: float) -> float:
        """Returns when the other servers first missed a host that died between `last_s` and `start_s`.

        If they did not notice, the host is assumed to have been down for at most a second.
        """
        missed_s = [gap.since / 1e9 for gap in self._incident.gaps if gap.old_leader == host]
        for event in _between(self._about[host], last_s, start_s):
            if event.kind in _LOST:
                missed_s.append(event.at_s)
                break
        return min((at_s for at_s in missed_s if last_s - NEAR_S <= at_s <= start_s), default=max(last_s, start_s - 1))

    def _is_due_to_leader(self, gap: LeaderGap) -> bool:
        """Returns True if the gap is due to the old leader, rather than to the servers that missed it.

        If only a few servers missed a leader whose log continues, those servers were the absent ones.
        """
        events = _between(self._own.get(gap.old_leader or "", []), gap.since / 1e9)
        if self._incident.is_about_primaries:
            return gap.cause == "silent" and not gap.is_partial
        goes_on = gap.is_same_leadership or (events and events[0].kind != "started")
        return gap.old_leader is not None and not (gap.is_partial and goes_on)

    def _leader_absence(self, gap: LeaderGap) -> Absence:
        """Returns the absence that explains why the old leader of this gap lost leadership."""
        host, since_s = gap.old_leader or "", gap.since / 1e9
        if self._incident.is_about_primaries:
            until_s = gap.until / 1e9 if gap.is_same_leadership else None
            evidence = f"was reported down by {gap.seen_by[0]}"
            return Absence(host, since_s, until_s, "kill", evidence, ("pause", "partition"), is_uncertain=True)
        if gap.cause == "transferred":
            return Absence(host, since_s, since_s + 1, "step-down", "transferred leadership to another server")
        if gap.clues and gap.clues[0].kind in ("silence", "lock-lost"):
            return _without_its_lock(gap)
        if gap.cause == "deposed" and not gap.began_earlier:
            evidence = (
                f"forced {host} to step down with a higher epoch, which is typical of a follower that was isolated"
            )
            return Absence("Another server", since_s - 1, since_s, "partition", evidence, ("pause",), is_uncertain=True)
        events = [event for event in _between(self._own[host], since_s - NEAR_S) if event.kind != "leading"]
        if not events:
            absence = self._unlogged_absence(host, since_s, gap.cause in ("disconnected", "crashed"))
            absence.type = _NO_FAULT if gap.cause in ("unknown", "unresolved") else absence.type
            if gap.cause == "unreachable":
                absence.evidence, absence.alternatives = (
                    "lost contact with another server, for an unknown reason",
                    ("kill", "pause"),
                )
            if gap.is_partial and absence.type == "partition":
                absence.evidence += f". Alternatively, {gap.seen_by[0]}, which reported this, was the isolated server"
            return absence
        return self._absence_from_own_log(gap, events)

    def _absence_from_own_log(self, gap: LeaderGap, events: list[LoggedEvent]) -> Absence:
        """Returns the absence of a gap's old leader, based on the events that it logged from then on."""
        host, since_s = gap.old_leader or "", gap.since / 1e9
        if gap.cause == "crashed" or (gap.cause == "failed" and gap.began_unseen):
            return Absence(host, since_s, None, "kill", "crashed")
        stall = next((event for event in events[:20] if event.kind == "stall" and event.detail), None)
        if gap.cause == "paused" and stall:
            evidence = f"logged a stall of {durations.text(stall.detail)}"
            return Absence(host, min(since_s, stall.at_s - stall.detail), stall.at_s, "pause", evidence)
        back_s = self._return_s(host, events)
        alone_until_s = back_s or max(event.at_s for event in events if event is events[0] or event.kind in _LOST)
        absence = _paused_or_isolated(host, since_s, events[0].at_s, back_s, alone_until_s)
        absence.is_uncertain = absence.end_s - since_s < NEAR_S
        if absence.type == "partition" and not self._was_isolated(gap, absence):
            absence.type = _NO_FAULT
        return absence

    def _was_isolated(self, gap: LeaderGap, absence: Absence) -> bool:
        """Returns True if the logs show that the old leader was isolated.

        The evidence is a timeout as it lost leadership, or that its successor led without it for a while.
        """
        if gap.cause in ("failed", "unresolved"):
            return False
        if gap.cause in ("lost-quorum", "silent", "unreachable"):
            return True
        own, about = (
            _between(log[absence.host], absence.since_s - NEAR_S, absence.end_s) for log in (self._own, self._about)
        )
        stayed_out = gap.new_leader and not gap.ended_earlier and (absence.until_s or 0) > gap.until / 1e9 + NEAR_S
        own = [event for event in own if event.kind != "leader-timeout"]  # that shows only that it has no successor
        return bool(stayed_out) or any(event.kind in _TIMEOUTS for event in own + about)

    def _return_s(self, host: str, events: list[LoggedEvent]) -> float | None:
        """Returns when a host that had lost its peers had a leader or was reachable again, or None if never."""
        lost_s = next((event.at_s for event in events if event.is_leaderless), events[0].at_s)
        later = (event for event in _between(self._own[host], lost_s) if not event.is_leaderless)
        joined = (event.at_s for event in later if event.kind in ("following", "leading", "started"))
        reached = (event.at_s for event in _between(self._about[host], lost_s + NEAR_S) if event.kind == "peer-back")
        return min((at_s for at_s in (next(joined, None), next(reached, None)) if at_s is not None), default=None)

    def _unlogged_absence(self, host: str, since_s: float, was_closed: bool) -> Absence:
        """Returns the absence of a host that logged nothing: a kill if connections closed, else a partition."""
        back = (event.at_s for event in _between(self._about[host], since_s + NEAR_S) if event.kind == "peer-back")
        if was_closed:
            evidence = "had its connections closed or refused, for an unknown reason"
            return Absence(host, since_s, next(back, None), "kill", evidence, ("stop", "refuse"))
        evidence = "stopped answering another server, for an unknown reason"
        return Absence(host, since_s, next(back, None), "partition", evidence, ("pause", "host-kill"))

    def _absences_seen_by_peers(self, host: str) -> Iterator[Absence]:
        """Yields an absence for each period after the first election in which other servers lost the host."""
        own, leaders = self._own[host], self._incident.leaders
        next_s = leaders[0].since / 1e9 + NEAR_S if leaders and self._has_followers else 0.0
        if self._is_placeholder(host):
            return
        for lost in self._about[host]:
            if lost.kind not in _LOST or lost.at_s < next_s or (own and lost.kind in CLOSED_KINDS):
                continue
            if lost.kind == "peer-unresolved" or failure_kind(lost.line) == "peer-unresolved":
                continue
            absence = self._unlogged_absence(host, lost.at_s, lost.kind in CLOSED_KINDS)
            absence.is_uncertain = bool(own)
            if own:
                absence.until_s = absence.until_s or self._return_s(host, [lost])
                meanwhile = _between(own, absence.since_s - NEAR_S, absence.end_s - NEAR_S)
                alone_s = self._leaderless_since_s(host, lost.at_s)
                if alone_s is not None or any(event.kind in _LOST for event in meanwhile):
                    absence.since_s = alone_s or absence.since_s
                    absence.evidence, absence.alternatives = _ISOLATED, ()
                else:
                    absence.type, absence.alternatives = "pause", ("partition",)
            yield absence
            next_s = math.inf if absence.until_s is None else absence.until_s + NEAR_S

    def _is_placeholder(self, host: str) -> bool:
        """Returns True if the host has no log, never answered since a peer started, and was removed."""
        about = self._about[host]
        kinds = {event.kind for event in about}
        has_led = any(leader.host == host for leader in self._incident.leaders)
        if self._own[host] or has_led or "removed" not in kinds or "peer-back" in kinds:
            return False
        recent = (_between(own, about[0].at_s - NOTICE_S, about[0].at_s) for own in self._own.values())
        return any(event.kind == "started" for events in recent for event in events)

    def _leaderless_since_s(self, host: str, at_s: float) -> float | None:
        """Returns when the host lost its leader, if that was shortly before `at_s` and still holds.

        Returns None otherwise.
        """
        recent = _between(self._own[host], at_s - NOTICE_S, at_s)
        states = [event for event in recent if event.kind in ("looking", "following", "leading", "started", "stopped")]
        return states[0].at_s if {event.kind for event in states} == {"looking"} else None

    def _follower_absences(self, host: str) -> Iterator[Absence]:
        """Yields a partition for each time that the host lost a leader which the other servers kept."""
        events = self._own[host]
        states = [event for event in events if event.kind in ("looking", "following", "leading", "started", "stopped")]
        if any(event.kind == "leader-timeout" for event in events[:20]):
            states.insert(0, LoggedEvent(0.0, "following"))  # its log may begin after it joined that leader
        changes = [event for index, event in enumerate(states) if not index or event.kind != states[index - 1].kind]
        for before, event, after in zip(changes, changes[1:], [*changes[2:], None], strict=False):
            is_long = after is None or after.at_s - event.at_s > NEAR_S / 2
            if (
                (before.kind, event.kind) == ("following", "looking")
                and is_long
                and self._others_had_leader(event.at_s)
            ):
                evidence = "lost contact with the leader, which the other servers seem to have kept"
                kinds = {other.kind for other in _between(events, event.at_s - NOTICE_S, event.at_s + NEAR_S)}
                is_shown = kinds.intersection(_TIMEOUTS) or (after and kinds.isdisjoint(_OTHER_REASONS))
                if is_shown and kinds.isdisjoint(("peer-unresolved", "bad-certificate")):
                    yield Absence(host, event.at_s, after.at_s if after else None, "partition", evidence)

    def _others_had_leader(self, at_s: float) -> bool:
        """Returns True if the other servers had a leader at this time.

        Returns False during a gap, unless only some servers saw the gap and the leader was not at fault.
        """
        has_any = self._incident.leaders or any(gap.old_leader or gap.has_unnamed_successor for gap in self._gaps)
        gaps = (gap for gap in self._gaps if not (gap.is_partial and has_any) or self._is_due_to_leader(gap))
        return self._has_followers and not any(gap.since / 1e9 - NEAR_S <= at_s <= gap.until / 1e9 for gap in gaps)


def _without_its_lock(gap: LeaderGap) -> Absence:
    """Returns the absence of a leader that found its lock gone: a pause if it was silent, else no fault."""
    silence = gap.clues[0]
    if silence.kind != "silence":
        return Absence(silence.host, gap.since / 1e9, gap.until / 1e9, _NO_FAULT, "lost its lock")
    length_s, until_s = silence.duration_s or 0, silence.time / 1e9
    evidence = f"logged nothing for {durations.text(length_s)}, and then found that it had lost its lock"
    absence = Absence(silence.host, until_s - length_s, until_s, "pause", evidence, ("cpu-throttle",), led=True)
    absence.moved_the_lead = gap.new_leader != silence.host
    return absence


def _paused_or_isolated(
    host: str, since_s: float, awake_s: float, back_s: float | None, alone_until_s: float
) -> Absence:
    """Returns a pause or a partition for a leader, whichever fits its log better.

    An isolated server notices the problem when the others do. A paused server notices nothing until it resumes.

    Args:
        since_s: When the other servers lost the leader.
        awake_s: When the leader next logged something.
        back_s: When it rejoined the cluster, or None if it never did.
        alone_until_s: Until when it ran without its peers.
    """
    silent_s, alone_s = awake_s - since_s, alone_until_s - awake_s
    is_unclear = abs(alone_s - silent_s) < NEAR_S
    if silent_s <= max(alone_s, NEAR_S / 2):
        return Absence(host, since_s, back_s, "partition", _ISOLATED, ("pause",) if is_unclear else ())
    evidence = f"seems to have stalled for {durations.text(silent_s)} after the other servers lost contact with it"
    return Absence(host, since_s, awake_s, "pause", evidence, ("partition",) if is_unclear else ())


def _leads_to(trouble: Absence, restart: Absence) -> bool:
    """Returns True if the restart is a consequence of the server's problem, such as a full disk."""
    is_near = trouble.since_s - NEAR_S <= restart.end_s and restart.since_s <= trouble.end_s + NEAR_S
    return trouble.host == restart.host and is_near and restart.type != "wipe"


def _periods(events: list[LoggedEvent]) -> list[list[LoggedEvent]]:
    """Splits the events into lists wherever more than a minute passed between two of them."""
    periods: list[list[LoggedEvent]] = []
    for event in events:
        if not periods or event.at_s - periods[-1][-1].at_s > 2 * LENGTH_MAX_S:
            periods.append([])
        periods[-1].append(event)
    return periods


def _logged(line: str) -> str:
    """Returns the phrase `logged "..."` with a shortened quote of the line."""
    return f'logged "{shorten(line, QUOTE_MAX)}"'


def _between(events: list[LoggedEvent], since_s: float, until_s: float = math.inf) -> list[LoggedEvent]:
    """Returns the events in this time span, at most the first 1,000."""
    first = bisect_left(events, since_s, key=lambda event: event.at_s)
    return [event for event in events[first : first + 1000] if event.at_s <= until_s]


# ---- the files -------------------------------------------------------------------------------------------------------


def _schedule(absences: list[Absence], worst_s: float, remark: str) -> str:
    """Returns the text of `schedule.toml`, with `remark` in its opening comment.

    If there are too many absences, only those nearest to the time `worst_s` are kept.
    """
    nearest = sorted(absences, key=lambda absence: abs(absence.since_s - worst_s))[:FAULTS_MAX]
    head = (
        "This schedule is a guess by `onethrone import`. Logs show symptoms rather than faults, so correct it with "
        "what you know about the incident."
    )
    if left_out := len(absences) - len(nearest):
        head += (
            " It contains only the faults around the longest leaderless period, and omits "
            f"{plural(left_out, 'other fault')}."
        )
    parts = [_comment(f"{head} {remark}")]
    earlier: list[Absence] = []
    for burst in _bursts(sorted(nearest, key=lambda absence: absence.since_s)):
        length_s = max(absence.end_s for absence in burst) - burst[0].since_s
        scale = LENGTH_MAX_S / max(length_s, LENGTH_MAX_S)
        for absence in burst:
            fault = {
                "id": f"f{len(earlier) + 1}",
                "type": absence.type,
                **_target_keys(absence, earlier),
                **absence.params,
            }
            fault |= _timing_keys(absence, burst, scale, first_id=f"f{len(earlier) + 1 - burst.index(absence)}")
            parts.append(f"{_comment(_explanation(absence))}[[fault]]\n{tomli_w.dumps(fault)}")
            earlier.append(absence)
    return "\n".join(parts)


def _bursts(absences: list[Absence]) -> list[list[Absence]]:
    """Groups absences that overlap in time. The absences must be sorted by their start."""
    bursts: list[list[Absence]] = []
    for absence in absences:
        if not bursts or absence.since_s >= max(other.end_s for other in bursts[-1]):
            bursts.append([])
        bursts[-1].append(absence)
    return bursts


def _timing_keys(absence: Absence, burst: list[Absence], scale: float, first_id: str) -> dict[str, str]:
    """Returns the schedule keys that say when a fault starts and how long it lasts.

    `burst` holds the overlapping absences, `first_id` is the id of its first fault, and `scale` shortens its times.
    """
    timing = {}
    if absence is not burst[0]:
        timing = {"with": first_id, "at": _duration((absence.since_s - burst[0].since_s) * scale)}
        follows_a_leader = any(other.moved_the_lead for other in burst[: burst.index(absence)])
        if absence.led and follows_a_leader:
            timing["after"] = "converged"
    length_s = 0 if absence.type == "remove-member" else (absence.end_s - absence.since_s) * scale
    timing["for"] = _duration(max(absence.least_s, max(1.0, length_s) + absence.unnoticed_s))
    return timing | ({"until": "converged"} if absence.moved_the_lead else {})


def _target_keys(absence: Absence, earlier: list[Absence]) -> dict[str, str]:
    """Returns the schedule keys that select a fault's targets, and for a DNS fault the names that fail."""
    if absence.type != "dns":
        return {"targets": _targets(absence, earlier)}
    ids = [f"@f{n}" for n, other in enumerate(earlier, 1) if other.host == absence.host and other.type != "dns"]
    return {"targets": f"all except {ids[-1]}", "names": ids[-1]} if ids else {"targets": "all"}


def _targets(absence: Absence, earlier: list[Absence]) -> str:
    """Returns a fault's `targets` selector: a role, preferring an earlier fault's server if the incident did."""
    role = "sentinel" if absence.is_watcher else "follower"
    last_ids = {
        other.host: f"@f{number}"
        for number, other in enumerate(earlier, 1)
        if other.type != "dns" and other.is_watcher == absence.is_watcher
    }
    others = [other.host for other in earlier if other.end_s > absence.since_s and other.host != absence.host]
    away = [last_ids[host] for host in others if host in last_ids]
    if absence.led:
        return "leader"
    if absence.host in last_ids:
        return f"{role} preferring {last_ids[absence.host]}"
    others = list(dict.fromkeys(away)) or list(last_ids.values())[-1:]
    return f"{role} except {' and '.join(others)}" if others else role


def _explanation(absence: Absence) -> str:
    """Returns the comment that tells the user why a fault was guessed."""
    text = f"{absence.host}{', the leader,' if absence.led else ''} {absence.evidence}."
    if absence.until_s is None and absence.type != "remove-member":
        text += " Onethrone found no sign of it coming back."
    elif (absence.until_s or 0) - absence.since_s > LENGTH_MAX_S:
        text += f" It was unavailable for {durations.text(absence.end_s - absence.since_s)}."
    if absence.alternatives:
        text += f" A {' or '.join(absence.alternatives)} fault can cause the same symptoms."
    if absence.stands_in_for:
        text += f' The logs suggest type = "{absence.stands_in_for}", but this plan cannot inject that fault type.'
        text += " The closest supported fault is used instead."
    return text


def _comment(text: str) -> str:
    """Formats text as wrapped TOML comment lines."""
    return "".join(f"# {printable(line)}\n" for line in textwrap.wrap(text, 118))


def _duration(length_s: float) -> str:
    """Formats seconds as a schedule duration, such as "2.5s"."""
    return f"{round(length_s, 1):g}s"


def _impossible_fault_types(plan: Plan) -> set[str]:
    """Returns the fault types in `_STAND_INS` that the plan's system does not support."""
    if registry.create(plan.system, None, Ensemble({})).profile().features.many_leaders:
        return {"remove-member"}  # return early: given hosts, NATS would download its release
    server = system_of(plan).server(host_names(plan)[0])
    abilities = {"dns": server.hostname, "remove-member": server.membership, "step-down": server.step_down}
    return {fault_type for fault_type, is_able in abilities.items() if not is_able} | (
        _STAND_INS.keys() & server.unsupported_faults
    )


def _with_stand_ins(absences: list[Absence], impossible: set[str], gaps: Sequence[LeaderGap]) -> list[Absence]:
    """Returns the absences with each impossible fault type replaced by the most similar supported type."""
    possible = []
    for absence in absences:
        if absence.type not in impossible:
            possible.append(absence)
            continue
        stand_in = replace(absence, type=_STAND_INS[absence.type], params={}, stands_in_for=absence.type)
        if absence.type == "dns":
            overlapping = [
                other
                for other in absences
                if other.type != "dns" and other.since_s <= absence.end_s and absence.since_s <= other.end_s
            ]
            if overlapping:  # the name went away with its server, whose own fault is enough
                overlapping[0].stands_in_for = overlapping[0].stands_in_for or "dns"
                continue
            stand_in.led = stand_in.moved_the_lead = any(
                gap.cause == "unresolved" and absence.since_s - NOTICE_S <= gap.since / 1e9 <= absence.end_s + NOTICE_S
                for gap in gaps
            )
        possible.append(stand_in)
    return possible


def _plan(run: RunOp) -> tuple[Plan | None, str]:
    """Returns a plan that runs the guessed schedule (None if a run cannot start the system), and a remark on it."""
    imported = imported_of(run)
    assert imported is not None
    title, system, version = imported.title, imported.run_as, imported.version
    if imported.system in STORES:
        return (
            None,
            f"Run this schedule with --store {STORES[imported.system]}, and pass your program as --candidate.",
        )
    if not system:
        return None, f"{title} is not built in, so run this schedule with --hosts and your own --system file."
    hosts = HostsPlan(make=f"lab:{min(max(3, len(run.voters) | 1), SERVERS_MAX)}")
    plan = Plan(system=system, hosts=hosts, nemesis=NemesisPlan(schedule=GUESS_NAME))
    remark = "plan.toml uses Onethrone's default settings for the system, such as timeouts. Replace them with yours."
    if not version:
        return plan, f"Onethrone could not tell which version was running. {remark}"
    settings = registry.with_version(None, system, version) if registry.has_releases(system) else None
    if settings is None or settings.problems() or not oldest_releases.supported(registry.load(system), [version]):
        return plan, f"{title} {version} cannot be downloaded, so the plan uses the default version. {remark}"
    return plan.replace(system_settings=settings), remark
