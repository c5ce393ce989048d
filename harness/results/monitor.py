"""The cluster monitor: records what hosts report, and keeps the nemesis's view of the cluster up to date.

The model.  Each report is written to the history as it arrives, with its time mapped to the controller's clock.  The
monitor also feeds it to `harness.common.leaders`, since a fault aimed at "the leader" has to know who that is *now*.
It adds a lock, and what the controller knows of `members`, `processes` and lost hosts.

Where candidates compete for a lease, the other servers are its store, and only they lead or follow.  Which candidates
act is in `harness.results.working_candidates`.

This view aims faults and tells a person what goes on; no verdict is made from it (the checkers read the history, and
nothing else).
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any, TypeVar

import msgspec

from onethrone.checker.history import Op, OpType
from onethrone.checker.leases.watch import OngoingLeadership
from onethrone.checker.schema import LeaseTerms, Members, Reconfigure
from onethrone.harness import HarnessError
from onethrone.harness.common import signals
from onethrone.harness.common.leaders import Leaders, LeadershipEnd, LeadershipStart
from onethrone.harness.common.progress import Progress
from onethrone.harness.common.transitions import Transition, transition_of
from onethrone.harness.results.log_index import Batch
from onethrone.harness.results.members import CurrentMembers
from onethrone.harness.results.processes import ProcessStates
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.results.state_text import describe_end, describe_reports, describe_start
from onethrone.harness.results.working_candidates import WorkingCandidates
from onethrone.nemesis.targets import ClusterView

_Answer = TypeVar("_Answer")


class ClusterMonitor:
    """Thread-safe: reports arrive on some threads while others query and wait."""

    def __init__(
        self,
        recorder: Recorder,
        servers: Iterable[str],
        observers: Iterable[str],
        progress: Progress,
        epoch_word: str = "epoch",
        candidates: Iterable[str] = (),
        lease: LeaseTerms | None = None,
        spares: Iterable[str] = (),
    ) -> None:
        self._recorder = recorder
        self._progress = progress
        self.epoch_word = epoch_word
        self._hosts = tuple(servers)
        self.candidates = tuple(candidates)
        self._probed = lease is not None and lease.probed
        self._working = WorkingCandidates(lease.duration_s if lease else 0.0)
        self.lock = threading.RLock()
        self._changed = threading.Condition(self.lock)
        self._waiting = 0
        """Number of threads that wait for a change."""
        self._leaders = Leaders()
        self.labels: dict[str, str] = {}
        self.members = CurrentMembers(self._hosts, observers, self.candidates, spares, self.lock)
        self.processes = ProcessStates(self.members.servers, self.lock)
        self._epochs: set[tuple[str | None, int]] = set()
        self._lost: set[str] = set()
        self.faults_in_force = False
        """Set by the nemesis."""
        self.services: tuple[str, ...] = ()
        self.coordinators: tuple[str, ...] = ()
        self.leading_coordinator: str | None = None
        """Both as in `ClusterView`."""

    def report(
        self, host: str, f: str, value: Any, *, controller_ns: int, host_time: int | None = None, error_ns: int = 0
    ) -> int | None:
        """A server's report, or its injector's about it; `host_time` None: it is dated by when it was read.

        Returns the index of its op, if it has one.
        """
        index = self._recorder.append_report(
            host, f, value, controller_ns=controller_ns, host_time=host_time, error_ns=error_ns
        )
        with self.lock:
            is_late = f == "state" and self.processes.has_exited(host)
            if not is_late and (transition := transition_of(Op(index or 0, controller_ns, host, "info", f, value))):
                self._update_leaders(transition)
            if f == "state" and not is_late:
                self.processes.on_state(host, value)
            elif f in ("started", "stopped"):
                self.processes.on_report(host, f, value)
            if host in self.candidates:
                self._update_candidate(host, f)
            if f == "members":
                self.members.membership.on_members(host, msgspec.convert(value, Members))
            if f in ("members", "started", "stopped"):
                self.members.decide(self.processes.running)
            if self._waiting:
                self._changed.notify_all()
        return index

    def note_change(self, type: OpType, change: Reconfigure, error: str | None = None) -> None:
        """Record an op `reconfigure`.  Raises HarnessError."""
        self._recorder.note("controller", type, "reconfigure", msgspec.to_builtins(change), error=error)
        with self.lock:
            self.members.on_change(type, change)
            self.members.decide(self.processes.running)
            self._changed.notify_all()

    def _update_candidate(self, host: str, f: str) -> None:
        if f in ("started", "stopped", "want") and not self._probed:  # what a probe sees outlives the process
            self._working.saw_wait(host, self._recorder.now())
        elif f == "lead":
            self._working.saw_turn(host, self._recorder.now())
        end = self.processes.last_stop(host)
        if f == "stopped" and end.get("how") == "exit" and not end.get("asked"):
            self._progress.log(f"{host} exited with code {end.get('code')}")

    def saw_work(self, host: str) -> None:
        """Acts of this candidate have just arrived, whether or not they are recorded."""
        with self.lock:
            if self.processes.has_exited(host) and not self._probed:  # its last lines, late
                return
            for line in self._working.saw_work(host, self._recorder.now()):
                self._progress.log(line)
            if self._waiting:
                self._changed.notify_all()

    def leaderships(self) -> list[OngoingLeadership]:
        """Which candidates act now, and since when; first the one that began last."""
        with self.lock:
            return self._working.leaderships(self._recorder.now()) if self.candidates else []

    def working(self) -> tuple[str, ...]:
        """The candidates that act now, first the one that began last."""
        return tuple(leadership.host for leadership in self.leaderships())

    @property
    def last_work_ns(self) -> int:
        """The run time at which the latest act arrived."""
        return self._working.last_work_ns

    def _with_somebody_working(self, servers: Iterable[str], condition: Callable[[Sequence[str]], bool]) -> bool:
        """Whether the servers among these meet the condition, and one of the candidates among them, if any, acts."""
        hosts = set(servers)
        stores = [server for server in self.members.electors if server in hosts]
        with self.lock:
            is_working = hosts.isdisjoint(self.candidates) or not hosts.isdisjoint(self.working())
            return is_working and (not stores or condition(stores))

    def report_lines(self, batch: Batch) -> None:
        """Record when lines of a log appeared, by our monotonic clock."""
        self._recorder.append_lines(batch)

    def add_group(self, name: str, members: Sequence[str]) -> None:
        """Record a new group of these hosts."""
        self._recorder.note("controller", "info", "group", {"group": name, "members": members})
        with self.lock:
            self._leaders.members[name] = members

    def label_group(self, name: str, label: str) -> None:
        """Record what people call a group, unless it has a label."""
        if name not in self.labels:
            self.labels[name] = label
            self._recorder.note("controller", "info", "label", {"group": name, "label": label})

    def note_service(self, f: str, **value: str) -> None:
        """Record an op about a service: `service-exited`, `service-started` or `connected`."""
        with contextlib.suppress(HarnessError):  # the recorder keeps its failure
            self._recorder.note("controller", "info", f, value)

    def retire_service(self, host: str) -> None:
        """The service on this host has done its job, or never starts, so no fault hits it."""
        with self.lock:
            self.services = tuple(other for other in self.services if other != host or host in self.coordinators)

    def log(self, message: str) -> None:
        """Log a step of the run."""
        self._progress.log(message)

    def announce(self, message: str) -> None:
        """Show a message that the user must see, even without -v."""
        self._progress.announce(message)

    def mark_lost(self, host: str) -> None:
        """Nothing more will arrive from this host.  When all hosts are lost, the run ends."""
        with self.lock:
            self._lost.add(host)
            if self._lost.issuperset(self._hosts):
                self._recorder.failed.set()

    def set_paused(self, fault: str, servers: Collection[str]) -> None:
        """Record which servers a fault may be pausing from now on."""
        with self.lock:
            self.processes.paused[fault] = servers
            self._working.saw_pause(servers)
            if not servers:
                del self.processes.paused[fault]

    def leader(self) -> str | None:
        """The server that leads now; with a lease, the store's."""
        with self.lock:
            return self._leaders.leader()

    def read(self, question: Callable[[Leaders], _Answer]) -> _Answer:
        """The answer to a question about who leads.  No report arrives meanwhile."""
        with self.lock:
            return question(self._leaders)

    def _update_leaders(self, transition: Transition) -> None:
        if transition.established and transition.epoch is not None:
            self._epochs.add((transition.group, transition.epoch))
        events = self._leaders.feed(transition)
        if transition.group is not None or not transition.is_report:  # one group of many is no news
            return
        stores = len(self.members.electors) if self.candidates else None
        for event in events:
            if isinstance(event, LeadershipStart):
                self._progress.log(f"{transition.host} {describe_start(event.leadership, self.epoch_word, stores)}")
            elif isinstance(event, LeadershipEnd) and not transition.established:
                self._progress.log(f"{transition.host} {describe_end(transition, stores)}")

    def view(self, broken: Iterable[str] = ()) -> ClusterView:
        """What the nemesis may know now; `broken` are the servers that stay broken until full recovery."""
        with self.lock:
            leader, elected = self._leaders.leader(), self._leaders.elected
            view = ClusterView(
                servers=self.members.servers,
                leader=leader,
                elected=elected if elected in self.processes.running else None,
                previous_leaders=tuple(name for name in self._leaders.past if name != leader),
                observers=self.members.observers,
                down=frozenset(self.members.servers) - self.processes.running,
                broken=frozenset(broken),
                by_age=tuple(self.processes.by_age),
                spares=self.members.spares,
                removed=self.members.removed(),
                services=self.services,
                coordinators=self.coordinators,
                leading_coordinator=self.leading_coordinator,
            )
            return self._with_candidates(view) if self.candidates else view

    def _with_candidates(self, view: ClusterView) -> ClusterView:
        running = [
            host for host in self.candidates if host in self.processes.running and not self.processes.is_paused(host)
        ]
        worked = self._working.worked
        return msgspec.structs.replace(
            view,
            candidates=self.candidates,
            working=self.working(),
            worked=tuple(sorted(worked, key=worked.__getitem__, reverse=True)),
            waiting=tuple(self._working.waiting(running, self._recorder.now())),
        )

    @property
    def epochs(self) -> int:
        """How many epochs were seen established."""
        with self.lock:
            return len(self._epochs)

    def wait(self, condition: Callable[[ClusterMonitor], bool], deadline_s: float) -> bool:
        """Wait until the `condition` holds, checked at each report; False when it did not in time."""
        with self.lock:
            self._waiting += 1
            try:
                slices = signals.slices(deadline_s)
                return any(self._changed.wait_for(lambda: condition(self), slice_s) for slice_s in slices)
            finally:
                self._waiting -= 1

    def wake(self) -> None:
        """Let `wait` check its condition again, because something has happened that is no report."""
        with self.lock:
            self._changed.notify_all()

    def converged(self, servers: Iterable[str]) -> bool:
        """Whether all of these follow one leader among them, in each group, as far as their last reports say.

        Of candidates, one has to act.
        """
        return self._with_somebody_working(servers, self._leaders.converged)

    def has_leader(self, servers: Iterable[str]) -> bool:
        """Whether all of these have reported a state, and each group has an established leader, whoever follows it.

        Of candidates, one has to act.
        """
        return self._with_somebody_working(servers, self._leaders.has_leader)

    def reports(self, server: str) -> dict[str | None, Transition | None]:
        """The server's last report on each of its groups; None where it has made none since it started."""
        with self.lock:
            groups, reports = self._leaders.groups(self.members.electors), self._leaders.reports(server)
            return {group: reports.get(group) for group, members in groups.items() if server in members}

    def reports_to_confirm(self, server: str) -> dict[str | None, Transition | None]:
        """Those of its `reports` on which an accusation could rest: under a fault, or without a common leader."""
        with self.lock:
            groups = self._leaders.groups(self.members.electors)
            return {
                group: report
                for group, report in self.reports(server).items()
                if self.faults_in_force or not self._leaders.has_common_leader(group, groups[group])
            }

    def silent(self, servers: Iterable[str]) -> list[str]:
        """Those of these servers that have reported no state since they started.  Candidates have none to report."""
        servers = [server for server in servers if server not in self.candidates]
        with self.lock:
            return [server for server in servers if not self._leaders.reports(server) or self._only_implied()]

    def _only_implied(self) -> bool:
        """Whether no server has led, and every state is one that a parser gives a server that has said nothing."""
        states = [state for server in self.members.servers for state in self._leaders.reports(server).values()]
        return not self._leaders.past and all(state.implied for state in states)

    def absent(self) -> set[str]:
        """The servers that are not known to serve: to follow the established leader of each of their groups.

        A candidate need not say that it competes, so it serves as soon as it runs.
        """
        with self.lock:
            leaders = self._leaders
            gone = {
                server
                for server in self.members.servers
                if server not in self.processes.running or server in self._lost
            }
            absent = set(gone)
            for group, members in leaders.groups(self.members.electors).items():
                leader = leaders.leader(group)
                for host in members:
                    serves = leader is not None and leader not in gone and leaders.serves_under(leader, host, group)
                    if not serves or leaders.reports(host)[group].assumed:
                        absent.add(host)
            return absent

    def describe(self, servers: Iterable[str]) -> str:
        """The last state of each server: "n1 follows server 3, n2 is not running (exit 254)"."""
        with self.lock:
            return ", ".join(f"{server} {self._describe_server(server)}" for server in servers)

    def unknown_leaders(self) -> dict[str, str]:
        """By host, the leader that it names, if that is no server of the run."""
        with self.lock:
            reports = [report for server in self.members.servers for report in self._leaders.reports(server).values()]
        return {report.host: report.unknown_leader for report in reports if report.unknown_leader is not None}

    def _describe_server(self, server: str) -> str:
        if self.processes.has_exited(server):
            end = self.processes.last_stop(server)
            return f"is not running ({end.get('how')} {end.get('code')})"
        if server not in self.processes.running:
            return "was never started"
        if server in self.candidates:
            return "is working as leader" if server in self.working() else "is running but not working as leader"
        return describe_reports(self._leaders, server)
