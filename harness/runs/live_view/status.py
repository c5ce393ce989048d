"""The status of a run in progress: who leads, who is down, which faults are active, and what happened last.

`RunStatus` is fed the ops of a history as they arrive.  It adds counts and a log of events to the run's timeline
(`harness.results.timeline.timeline`), and checks no guarantees.  The rules:

1.  The first op names the servers.  A malformed op changes nothing: a live view does not fail.
2.  `harness.results.timeline.leaders` says who leads.
3.  Everything older than `WINDOW_NS` is forgotten, except for counts, so a long run does not need more memory.
4.  In a run with many groups, the status is that of the first group that a server reports on.
5.  `ElectionStatus` words what the view says about leaders. A plug-in with its own kind of election replaces it.

Example:

    status = RunStatus()
    for op in read("results/current"):
        status.feed(op)
    status.leader        ->  "n3"
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterator
from itertools import groupby
from typing import NamedTuple, Protocol

from onethrone.checker.facts.clients import BUILT_IN
from onethrone.checker.history import Op
from onethrone.checker.history.custom import is_custom
from onethrone.checker.text.vocabulary import Vocabulary
from onethrone.extension import ExtensionPoint, Loader
from onethrone.harness.results.timeline.leaders import Leadership, LeadershipEnd, LeadershipStart
from onethrone.harness.results.timeline.membership import StatusChange
from onethrone.harness.results.timeline.timeline import (
    Event,
    FaultStep,
    InjectedFault,
    PhaseStart,
    Timeline,
)
from onethrone.harness.results.timeline.transitions import ServerTransition

WINDOW_NS = 90 * 1_000_000_000
"""How far back the status remembers states and faults."""

LOG_ENTRIES_MAX = 200
TEXT_MAX = 500
"""Maximum length of an entry of the log."""


class LogEntry(NamedTuple):
    """An event as text.  `kind` is "leader", "fault", "server", "phase" or "run"."""

    time: int
    kind: str
    text: str


class ServerStatus(NamedTuple):
    """A server as it is now."""

    host: str
    sid: int
    observer: bool
    system: str
    """Empty unless the servers run several systems."""
    kind: str = ""
    """See `state_kind`; empty before its first report."""
    role: str = ""
    phase: str = ""
    epoch: int | None = None
    leader: int | None = None
    epoch_name: str = ""
    """What the system calls `epoch`."""
    member: str = ""
    """Such as "voter", "spare" or "leaving"; empty in a run whose members cannot change."""


class Interval(NamedTuple):
    """A time in which a server stayed in one kind of state and in one epoch."""

    since: int
    until: int
    kind: str
    epoch: int | None


def state_kind(state: ServerTransition) -> str:
    """Classifies a state as "leading", "elected", "following", "observing", "looking" or "down"; "" if starting."""
    if state.role == "LEADING":
        return "leading" if state.established else "elected"
    return "" if state.role == "starting" else state.role.lower()


class LeaderSummary(NamedTuple):
    """What a live view says about the leaders so far."""

    role: str
    leaders: list[str]
    """The hosts that have that role now."""
    counted: str
    """What `total` counts, such as "epoch"."""
    total: int
    epoch_heading: str
    leader_heading: str
    """The headings of two columns in the table of servers."""
    caveat: str = ""
    """What to say instead of "no violations found", if the guarantees are only checked at the end."""
    is_suspicious: bool = False
    """Whether `caveat` reports something that may turn out to be a violation."""
    line: tuple[str, str] | None = None
    """A label and a text that replace the counts of requests, in a run without clients."""


class ElectionStatus:
    """Words what a live view says about leaders. This base class is for servers that elect one of themselves."""

    role_width = 9
    """The width of the terminal's column of roles."""

    def __init__(self, status: RunStatus) -> None:
        self.status = status

    def row(self, server: ServerStatus) -> ServerStatus:
        """Returns a host's row, given what the host itself has reported."""
        return server

    def feed(self, op: Op) -> None:
        """Sees each op after the timeline has, and may call `RunStatus.log`."""

    def announce(self, op: Op, leadership: Leadership, in_epoch: str) -> None:
        """Logs that a server became the leader of any group. `in_epoch` is a suffix such as " in term 3"."""
        if leadership.group == self.status.timeline.group:
            self.status.log(op, "leader", f"{leadership.host} becomes leader{in_epoch}")

    def summary(self) -> LeaderSummary:
        """Returns who leads now, and how many have led."""
        status, words = self.status, self.status.words
        leaders = [status.leader] if status.leader else []
        return LeaderSummary(
            "leader", leaders, words.epoch, len(status.epochs), words.epoch.capitalize(), words.leader.capitalize()
        )


# Stands for `onethrone.plugin.Reporting`, which the core may not import.
class _DeclaresStatus(Protocol):
    @property
    def status(self) -> Loader[type[ElectionStatus]] | None: ...


_REPORT: ExtensionPoint[_DeclaresStatus] = ExtensionPoint("report")


class RunStatus:
    """The current status of a run, updated by `feed`. It is not thread-safe."""

    def __init__(self) -> None:
        self.timeline = Timeline(window_ns=WINDOW_NS)
        self.name = self.system = self.seed = self.bug = ""
        self.verified = 0
        """The number of verified faults."""
        self.fault_types: Counter[str] = Counter()
        """The number of verified faults of each fault type."""
        self.clients: dict[str, Counter[str]] = {}
        """For each operation, and for each service with requests of its own, the number of its ops of each type."""
        self.epochs: set[int] = set()
        self.election = ElectionStatus(self)
        self.events: deque[LogEntry] = deque(maxlen=LOG_ENTRIES_MAX)
        self.duration_s: float | None = None
        """The expected length of the schedule, to be set by whoever knows it; 0 if it cannot be read."""

    @property
    def now(self) -> int:
        """The latest time of any op, in nanoseconds."""
        return self.timeline.now

    @property
    def group(self) -> str:
        """The name of the replication group that the status describes, or "" if the run has no groups."""
        return self.timeline.group_name(self.timeline.group) if self.timeline.group else ""

    @property
    def phase_text(self) -> str:
        """A description of the run's current phase, or "" before the first phase."""
        phase = self.timeline.phases[-1].phase if self.timeline.phases else ""
        return self.timeline.election.phases.get(phase, phase)

    @property
    def ended(self) -> bool:
        """Whether the run has ended."""
        return self.timeline.end is not None

    @property
    def end_reason(self) -> str:
        """Why the run ended early; empty if it did not."""
        return (self.timeline.end.reason or "")[:TEXT_MAX] if self.timeline.end else ""

    @property
    def words(self) -> Vocabulary:
        """The system's own terms for concepts such as leader and epoch."""
        return self.timeline.words

    def role_name(self, role: str) -> str:
        """Returns the system's own name for a role, short enough for a column."""
        return f"no {self.words.leader}" if role == "LOOKING" and not self.words.zab else self.words.role(role)

    @property
    def servers(self) -> dict[str, ServerStatus]:
        """The current status of each host, by name: contenders first, then servers, then supporting services."""
        servers = {}
        ensemble = self.timeline.run.ensemble if self.timeline.run else {}
        for host, entry in sorted(ensemble.items(), key=lambda item: item[0] not in self.timeline.contenders.hosts):
            system = "" if entry.system == host else entry.system
            server = ServerStatus(host, entry.sid, entry.role == "observer", system, epoch_name=self.words.epoch)
            if (state := self.timeline.state_at(host, self.now)) is not None:
                server = server._replace(
                    kind=state_kind(state),
                    role=self.role_name(state.role),
                    phase=(state.phase or "") if self.words.zab else "",
                    epoch=state.epoch,
                    leader=state.leader,
                )
            server = self.election.row(server)
            if self.timeline.shows_membership:
                server = server._replace(member=self.timeline.membership_history.statuses[host][-1].status)
            servers[host] = server
        return servers | {host: self._as_service(host) for host in self.timeline.services}

    def _as_service(self, host: str) -> ServerStatus:
        """Returns the status of a host that runs a coordinator or another supporting service."""
        run, state = self.timeline.run, self.timeline.services[host][-1]
        assert run is not None
        role, name = "coordinator" if host in run.coordinators else "service", run.services[host].name
        return ServerStatus(host, run.sid(host), False, "" if name == host else name, state_kind(state), role)

    @property
    def has_phases(self) -> bool:
        """Whether the view should have a column for ZooKeeper's protocol phases."""
        return self.words.zab and not self.timeline.contenders.hosts

    @property
    def leader(self) -> str | None:
        """The host that is the current leader, or None if there is none."""
        return self.timeline.leaders.leader(self.timeline.group)

    @property
    def faults(self) -> list[InjectedFault]:
        """The recent faults (within `WINDOW_NS`), except for those that still wait for their trigger."""
        return [fault for fault in self.timeline.faults.values() if fault.outcome != "armed"]

    @property
    def in_force(self) -> list[InjectedFault]:
        """The faults that may still be active. It is empty once the run has ended, because all faults are undone."""
        return [] if self.ended else [fault for fault in self.faults if fault.until is None]

    def hits(self, host: str) -> list[InjectedFault]:
        """Returns the active faults that target this host."""
        return [fault for fault in self.in_force if host in fault.targets]

    def remaining_s(self, now: int) -> float | None:
        """Returns the seconds from `now` (run time in ns) to the end of the schedule, or None if unknown or ended."""
        if not self.duration_s or not self.timeline.phases or self.ended:
            return None
        return max(0.0, self.duration_s - (now - self.timeline.phases[0].time) / 1e9)

    def name_of(self, sid: int | None) -> str:
        """Returns the host with this server id, "server SID" if there is none, or "" if `sid` is None."""
        return "" if sid is None or self.timeline.run is None else self.timeline.run.host(sid)

    def intervals(self, host: str, since: int, until: int) -> Iterator[Interval]:
        """Yields the periods between `since` and `until` (run time in ns) in which a host kept one state and epoch."""
        states = [(state.time, state_kind(state), state.epoch) for state in self.timeline.lanes[host]]
        if host in self.timeline.contenders.hosts:
            states = [(one.time, one.label, one.epoch) for one in self.timeline.contenders.states(host, self.now)]
        starts = [next(same) for _, same in groupby(states, lambda state: state[1:])]
        for (time, kind, epoch), end in zip(starts, [*(state[0] for state in starts[1:]), until], strict=False):
            if max(time, since) < min(end, until):
                yield Interval(max(time, since), min(end, until), kind, epoch)

    def feed(self, op: Op) -> None:
        """Updates the status, the counts and the event log with the next op of the history."""
        if isinstance(op.process, int):
            is_to_service = op.via and op.f not in BUILT_IN and not is_custom(op)
            name = f"{op.via} requests" if is_to_service else op.f
            self.clients.setdefault(name, Counter())[op.type] += 1
        had_run = self.timeline.run is not None
        for event in self.timeline.feed(op):
            self._record(op, event)
        self.election.feed(op)
        if not had_run and (run := self.timeline.run) is not None:
            self.name, self.system, self.seed = run.name, run.system, "" if run.seed is None else str(run.seed)
            self.bug = str(op.value.get("bug") or "")
            for declared in _REPORT.of(run.plugins):
                if declared.status and self.timeline.contenders.hosts:
                    self.election = declared.status()(self)
        elif op.f == "healed":
            self.log(op, "server", f"{op.process} undid its faults automatically")
        elif op.f == "end" and self.ended:
            self.log(op, "run", f"the run ended early: {self.end_reason}" if self.end_reason else "the run ended")

    def _record(self, op: Op, event: Event) -> None:
        """Updates the counts and the event log for one timeline event that `op` caused."""
        match event:
            case PhaseStart():
                self.log(op, "phase", self.phase_text)
            case ServerTransition(host=host, role="down"):
                self.log(op, "server", f"{host} is down")
            case ServerTransition(established=True, epoch=int(epoch), group=self.timeline.group):
                self.epochs.add(epoch)
            case LeadershipStart(leadership):
                in_epoch = "" if leadership.epoch is None else f" in {self.words.epoch} {leadership.epoch}"
                self.election.announce(op, leadership, in_epoch)
            case LeadershipEnd(leadership, state) if leadership.group == self.timeline.group:
                if state.is_report and not state.established:
                    self.log(
                        op,
                        "leader",
                        f"{leadership.host} is no longer leader: {state.reason or self.role_name(state.role)}",
                    )
            case StatusChange(host=host, status=status):
                self.log(op, "server", f"{host} is {'a ' if status in ('spare', 'learner', 'voter') else ''}{status}")
            case FaultStep():
                self._record_fault(op, event)

    def _record_fault(self, op: Op, event: FaultStep) -> None:
        """Adds a fault's start, end or failure to the event log, and updates the counts of verified faults.

        A fault is counted as soon as its start is verified. If its end shows that it had no effect, it is removed from
        the counts. A burst of writes is never counted.
        """
        fault, error = event.fault, op.error or "no reason given"
        if (event.step, event.type, fault.outcome) == ("start", "ok", "verified") and not fault.is_load:
            self.verified += 1
            self.fault_types[fault.type] += 1
        elif (event.step, event.type, fault.outcome) == ("stop", "ok", "verified") and fault.had_no_effect:
            self.verified -= 1
            self.fault_types -= Counter([fault.type])
        texts = {
            ("start", "ok"): f"starts on {', '.join(fault.targets)}",
            ("start", "fail"): f"could not be injected: {error}",
            ("start", "info"): f"may or may not have been applied: {error}",
            ("change", "info"): f"may or may not have been applied: {error}",
            ("stop", "ok"): "ends",
            ("stop", "info"): f"may still be active: {error}",
        }
        if text := texts.get((event.step, event.type)):
            self.log(op, "fault", f"{fault.label} {text}")

    def log(self, op: Op, kind: str, text: str) -> None:
        """Appends an entry to the event log at the op's time, truncating long text."""
        self.events.append(LogEntry(op.time, kind, text[:TEXT_MAX]))
