"""The order in which servers and services first start, and what becomes of the services.

The model.  Each host waits until what its `Startup.depends_on` names has started, is healthy, or has exited with 0.
All hosts that need not wait start at one instant.  The *set-up* lasts until the servers have their first leader.

    setup  |--exit 0--|
    n1 n2 n3          |--healthy------------------leader-------- faults ...
    init                         |--rs.initiate()--|

The rules:

1.  A service that a server depends on, even through others, is *required*.  If it fails during the set-up and no
    policy restarts it, the run ends.  So it does if a server or a required service waits in vain.  Any other service,
    such as a dashboard, may fail or never start.  Its failure ends the run only if no first leader comes.
2.  The set-up is our time.  Servers may be waiting for a peer that we have not started, or for a job that forms the
    cluster.  So their reports are held back, and those from before the last start are dated at that start, as with
    `ServerSpec.init`.  If the leader came more than a bound later, they are dated at a later step of the set-up.
3.  A server that exits before it has ever led or followed, and that its policy restarts, is counted in the op `end`.
    The history has no report of that process.  Any other exit of a server is judged as usual.
4.  A service that exits after the set-up is counted there, too, and so is one that has failed permanently before.  Each
    such exit is an op, and so is the start after it (`checker.facts.services`).  An exit with 0 is the end of a job,
    unless a server depends on it or connects to it.  What a fault kills has not exited by itself.
5.  A service is in a *restart loop* if its policy has restarted it LOOP_RESTARTS times, at least once after the set-up.
"""

from __future__ import annotations

import math
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from onethrone.checker.plural import plural
from onethrone.checker.schema import RestartLoop, RunOp, ServiceEnd, Stopped
from onethrone.harness import Text, UsageError, joined
from onethrone.harness.plan.options import START_S
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder, Report
from onethrone.harness.runs.servers.boot_timeout import BootTimeout, more_time
from onethrone.harness.systems.containers import Condition
from onethrone.harness.systems.interface import ServerSpec
from onethrone.harness.systems.logs.log_parsing import exit_reason, last_errors, printable, without_numbers
from onethrone.harness.systems.services import uses

AWAITED: dict[Condition, str] = {
    "service_started": "has started",
    "service_healthy": "is healthy",
    "service_completed_successfully": "has completed",
}
QUOTED_LINES = 8
RECHECK_S = 0.25
"""Seconds between two looks at a timeout that may change.  A signal is handled then, too."""
LOOP_RESTARTS = 3
LOGGED_EXITS = 3
"""Maximum number of a service's exits that the user is shown while the run lasts."""
_OF_A_PROCESS = ("started", "state", "status", "stored", "stopped", "child-exited")


class SetupFailed(UsageError):
    """A service has failed before the first fault, or something that others wait for did not happen."""


@dataclass
class _Progress:
    """How far a server or a service has come."""

    name: str
    started: bool = False
    why_unstarted: str = ""
    """Why we have given up starting this service."""
    started_at_s: float = 0.0
    """When it was first started, by `time.monotonic`."""
    health: str = "starting"
    health_output: str = ""
    was_healthy: bool = False
    completed: bool = False
    last_exit: Stopped | None = None
    is_gone: bool = False
    """Whether it has exited, and nothing restarts it."""
    exits: int = 0
    late_exits: int = 0
    """Number of its exits after the set-up (rule 4)."""
    is_down: bool = False
    """Whether it has not started again since the last of those."""
    restarts: int = 0
    restarted_late: bool = False
    up_since_s: float | None = None
    longest_up_s: float = 0.0

    def longest_up(self) -> float:
        """The longest life of its program so far, in seconds."""
        return max(self.longest_up_s, 0.0 if self.up_since_s is None else time.monotonic() - self.up_since_s)


class StartOrder:
    """Follows the servers and services of a run.  Thread-safe.

    Args:
        specs: What runs on each host.
        services: Those of the hosts that run a service.
        checked: Those that have a health check.
        monitor: The run's monitor.
        output: Returns the last lines that a host's program printed.
        timeout: How long the boot may take.
    """

    def __init__(
        self,
        specs: Mapping[str, ServerSpec],
        services: Collection[str],
        checked: Collection[str],
        monitor: ClusterMonitor,
        output: Callable[[str], Sequence[str]],
        timeout: BootTimeout,
    ) -> None:
        self.timeout = timeout
        self._advanced_at_s = 0.0
        """When a server or a service last started, became healthy or completed, by `time.monotonic`."""
        self._startups = {host: spec.startup for host, spec in specs.items()}
        self._specs = specs
        self._services = services
        self._checked = checked
        self._monitor = monitor
        self._output = output
        self._progress = {host: _Progress(startup.name or host) for host, startup in self._startups.items()}
        self._hosts = {progress.name: host for host, progress in self._progress.items()}
        self._required = self._with_dependencies([host for host in specs if host not in services])
        self._changed = threading.Condition()
        self._steps_ns = [0]
        """When a server was last started, and each later step of the set-up, by `time.monotonic_ns`."""
        self._is_set_up = self._has_ended = False
        self._connections: set[tuple[str, str]] = set()
        self._setup_s = 0.0
        self._setup_exits: Counter[str] = Counter()

    def _with_dependencies(self, hosts: list[str]) -> list[str]:
        for host in hosts:  # the list grows meanwhile
            names = self._startups[host].depends_on
            hosts += [other for name, other in self._hosts.items() if name in names and other not in hosts]
        return hosts

    @property
    def has_setup(self) -> bool:
        """Whether there is more to do than to start all servers at once."""
        ordered = any(startup.depends_on or startup.restart != "no" for startup in self._startups.values())
        return ordered or bool(self._services or self._checked)

    # ---- the timeout -------------------------------------------------------------------------------------------------

    def time_left_s(self, began_s: float) -> float:
        """The seconds that remain for a step of the boot which began then, by `time.monotonic`.

        This may grow while the boot makes progress (`boot_timeout`), so ask again when it has run out.
        """
        if self.timeout.is_from_user:
            return began_s + self.timeout.step_s - time.monotonic()
        deadline_s = max(began_s, self._advanced_at_s) + self.timeout.step_s
        for host, budget_s in self.timeout.health_budgets_s.items():
            progress = self._progress[host]
            if progress.started and progress.health == "starting" and not (progress.was_healthy or progress.is_gone):
                deadline_s = max(deadline_s, progress.started_at_s + budget_s)
        return deadline_s - time.monotonic()

    def waited_s(self, began_s: float) -> float:
        """For messages: how long a step was given that began then, and has just timed out."""
        if self.timeout.is_from_user:
            return self.timeout.step_s
        return max(self.timeout.step_s, math.floor(time.monotonic() - began_s))

    def has_booted(self, host: str) -> bool:
        """Whether its health check has passed.  Without one, and without a timeout from the user, a minute will do."""
        if host in self._checked:
            return self._progress[host].was_healthy
        return not self.timeout.is_from_user and self.uptime_s(host) > START_S

    def uptime_s(self, host: str) -> float:
        """The longest that the host's program has run so far."""
        return self._progress[host].longest_up()

    # ---- starting ----------------------------------------------------------------------------------------------------

    def start(self, hosts: Sequence[str], start: Callable[[Sequence[str]], None]) -> None:
        """Call `start` for each host as soon as it may start.  Returns early if a server has exited permanently.

        Raises SetupFailed, and what `start` raises.
        """
        self._refuse_unchecked()
        waiting, began_s, logged = list(hosts), time.monotonic(), set[str]()
        while waiting:
            self._await_news(waiting, began_s)
            self.refuse_failed()
            if any(self.is_gone(host) for host in hosts if host not in self._services):
                return
            if not (ready := self._ready(waiting)):
                waiting = self._give_up(waiting, self.waited_s(began_s))
                continue
            self._note_start(ready)
            start(ready)
            waiting = [host for host in waiting if host not in ready]
            for line in self._describe_waits(waiting, logged):
                self._monitor.log(line)

    def _give_up(self, waiting: Sequence[str], deadline_s: float) -> list[str]:
        """Returns those that go on waiting, without some that wait in vain.  Raises SetupFailed if one is required."""
        in_vain = [host for host in waiting if any(self._is_hopeless(*one[1:]) for one in self._unmet([host]))]
        if required := [host for host in in_vain or waiting if host in self._required]:
            raise self._error(*self._why_waiting(required, deadline_s))
        for host in in_vain or waiting:
            self._progress[host].why_unstarted = why = self._why_waiting([host], deadline_s)[1]
            self._monitor.retire_service(host)
            self._monitor.log(f"{why}; no server depends on it, so the run continues without it")
        return [host for host in waiting if not self._progress[host].why_unstarted]

    def _await_news(self, waiting: Sequence[str], began_s: float) -> None:
        with self._changed:
            while (left_s := self.time_left_s(began_s)) > 0:
                slice_s = min(left_s, RECHECK_S)
                if self._changed.wait_for(lambda: self._ready(waiting) or self._is_stuck(waiting), slice_s):
                    return

    def _note_start(self, hosts: Sequence[str]) -> None:
        with self._changed:
            for host in hosts:
                self._progress[host].started, self._progress[host].up_since_s = True, time.monotonic()
                self._progress[host].started_at_s = self._advanced_at_s = time.monotonic()
                if host in self._services:
                    self._monitor.log(f"starting the service {self._progress[host].name}")
                else:
                    self._steps_ns = [time.monotonic_ns()]

    def _unmet(self, hosts: Sequence[str]) -> Iterator[tuple[str, str, Condition]]:
        """Each of these hosts that waits, with the host that it waits for, and the condition."""
        for host in hosts:
            for name, condition in self._startups[host].depends_on.items():
                other = self._progress[self._hosts[name]]
                met = {"service_started": other.started, "service_healthy": other.was_healthy}
                if not met.get(condition, other.completed):
                    yield host, self._hosts[name], condition

    def _ready(self, waiting: Sequence[str]) -> list[str]:
        return [host for host in waiting if not any(self._unmet([host]))]

    def _is_hopeless(self, host: str, condition: Condition) -> bool:
        progress = self._progress[host]
        is_unhealthy = condition == "service_healthy" and progress.health == "unhealthy"
        if self.timeout.is_from_user:  # it may still become healthy, and the user has said how long to wait for that
            is_unhealthy = False
        return progress.is_gone or is_unhealthy or bool(progress.why_unstarted)

    def _is_stuck(self, waiting: Sequence[str]) -> bool:
        exited = any(self.is_gone(host) for host in self._progress if host not in self._services)
        return exited or bool(self.failed()) or any(self._is_hopeless(*unmet[1:]) for unmet in self._unmet(waiting))

    def _describe_waits(self, waiting: Sequence[str], logged: set[str]) -> Iterator[str]:
        for _, other, condition in self._unmet(waiting):
            line = f"waiting until {self._label(other)} {AWAITED[condition]}"
            if self._progress[other].started and line not in logged:
                logged.add(line)
                yield line

    # ---- failures ----------------------------------------------------------------------------------------------------

    def is_gone(self, host: str) -> bool:
        """Whether its program has exited by itself, and nothing restarts it."""
        return self._progress[host].is_gone

    def has_failed(self, host: str) -> bool:
        """Whether it is a service that has failed permanently."""
        return host in self._services and self.has_crashed(host)

    def has_crashed(self, host: str) -> bool:
        """Whether its program has exited with an error, and nothing restarts it."""
        return self.is_gone(host) and not self._progress[host].completed

    def exit_error(self, host: str) -> SetupFailed:
        """The error for a server that has exited before the first leader."""
        problem = f"{self._label(host)} {self._last_exit(host).describe()} before a leader was elected"
        return self._error(host, problem, "Fix the problem that its log shows.")

    def has_exited(self, host: str) -> bool:
        """Whether its program has ever exited by itself, even if its policy has restarted it."""
        return self._progress[host].exits > 0

    def outcome(self, host: str) -> str:
        """What has become of its program so far, as in "exited with status 1"."""
        progress = self._progress[host]
        if progress.why_unstarted:
            return f"never started: {progress.why_unstarted}"
        if progress.is_gone:
            return self._last_exit(host).describe()
        if progress.exits:
            return f"has been restarted {plural(progress.exits, 'time')}"
        return "is still running"

    def failed(self) -> list[str]:
        """The hosts whose required services have failed permanently."""
        return list(filter(self.has_failed, self._required))

    def refuse_failed(self, *, no_leader: bool = False) -> None:
        """Raise SetupFailed if a required service has failed permanently.  With `no_leader`, any may be to blame."""
        for host in filter(self.has_failed, self._services) if no_leader else self.failed():
            raise self._error(
                host,
                ("no leader was elected, and " if no_leader else "")
                + f"{self._label(host)} {self._last_exit(host).describe()}",
                "Fix the service, or remove it if the servers do not need it.",
            )

    def _refuse_unchecked(self) -> None:
        for host, other, condition in self._unmet(list(self._startups)):
            if condition == "service_healthy" and other not in self._checked:
                raise SetupFailed(
                    f"{self._label(host)} waits until {self._label(other)} is healthy, but {self._label(other)} has "
                    "no health check",
                    remedy="Add a healthcheck, or use the condition service_started in depends_on.",
                )

    def _why_waiting(self, waiting: Sequence[str], deadline_s: float) -> tuple[str, str, Text]:
        """The host that is most to blame, the problem, and a remedy."""
        host, other, condition = max(
            self._unmet(waiting), key=lambda one: (self._is_hopeless(*one[1:]), self._progress[one[1]].started)
        )
        progress = self._progress[other]
        remedy: Text = "Check its log."
        if progress.is_gone:
            outcome = f"it {self._last_exit(other).describe()}"
        elif progress.why_unstarted:
            outcome = "it will never start"
        elif progress.exits >= LOOP_RESTARTS:  # more time would not help
            outcome = f"it is in a restart loop: it has exited {progress.exits} times"
        elif self._is_hopeless(other, condition):
            outcome = "its health check failed too many times"
            remedy = more_time(math.ceil(time.monotonic() - progress.started_at_s))
        else:
            outcome = f"that did not happen within {deadline_s:g} s"
            remedy = more_time(deadline_s)
        if condition == "service_healthy" and progress.health_output:
            outcome += f"; the health check printed: {progress.health_output}"
        problem = f"{self._label(host)} cannot start until {self._label(other)} {AWAITED[condition]}, but {outcome}"
        return other, problem, remedy

    def _error(self, host: str, problem: str, remedy: Text) -> SetupFailed:
        lines = "".join(f"\n    {printable(line)[:300]}" for line in self._output(host)[-QUOTED_LINES:])
        quoted = f"\n  Last lines of output from {self._progress[host].name}:{lines}" if lines else ""
        errors = "".join(f"\n  {line}" for line in self.quote_errors([host, *self._not_up()]))
        return SetupFailed(problem + quoted + errors, remedy=joined(" ", ["No fault was injected.", remedy]))

    def _not_up(self) -> list[str]:
        """The hosts whose programs have exited with an error, or have not passed their health checks."""
        return [
            host
            for host, progress in self._progress.items()
            if not progress.completed and (progress.exits or (host in self._checked and not progress.was_healthy))
        ]

    def quote_errors(self, hosts: Iterable[str]) -> list[str]:
        """Lines for a message, with the last errors in these hosts' logs.  An error that several share appears once."""
        quotes: dict[str, str] = {}
        for host in dict.fromkeys(hosts):
            for line in last_errors(self._output(host)) if self._progress[host].started else ():
                quotes.setdefault(without_numbers(line), f"{self._progress[host].name} logged: {printable(line)}")
        return list(quotes.values())

    def hints(self) -> list[str]:
        """What may explain that no first leader came."""
        hints = []
        for host, progress in self._progress.items():
            if progress.why_unstarted:
                hints.append(progress.why_unstarted)
            elif progress.exits and not progress.completed and (host in self._services or not progress.is_gone):
                hint = f"{self._label(host)} has exited {plural(progress.exits, 'time')}"
                reason = self._why_exited(host)
                hints.append(f"{hint}: {reason}" if reason else hint)
            elif progress.started and host in self._checked and not progress.was_healthy:
                hints.append(f"the health check of {self._label(host)} never passed: {progress.health_output}")
            elif progress.started and host in self._services:
                words = "".join(f"; it last printed: {printable(line)[:300]}" for line in self._output(host)[-1:])
                hints.append(f"{self._label(host)} {'has completed' if progress.completed else 'runs'}{words}")
        return hints

    def _why_exited(self, host: str) -> str:
        """The line that best explains the host's last exit.  The very last line is often the end of a usage text."""
        stopped = self._last_exit(host)
        if stopped.code and (reason := exit_reason(self._output(host))):
            return reason
        return printable(next(iter(stopped.last_lines), ""))

    def _last_exit(self, host: str) -> Stopped:
        return self._progress[host].last_exit or Stopped()

    def _label(self, host: str) -> str:
        name = self._progress[host].name
        return f"the service {name}" if host in self._services else host if name == host else f"{name} ({host})"

    # ---- events ------------------------------------------------------------------------------------------------------

    def on_event(self, host: str, event: Mapping[str, Any]) -> None:
        """Take note of an event of the host's injector."""
        with self._changed:
            if event["event"] == "service-started":
                self._progress[host].up_since_s = time.monotonic()
            if event["event"] == "health":
                self._on_health(host, event["status"], " ".join(map(printable, event["output"].split())))
            elif event["event"] == "lost" and host in self._services:
                self._on_exit(host, Stopped(last_lines=["lost contact with its host"]))
            elif event["event"] == "service-started" and self._progress[host].is_down and not self._has_ended:
                self._progress[host].is_down = False
                self._monitor.note_service("service-started", service=self._progress[host].name)
            elif event["event"] == "container-failed":
                self._on_exit(host, Stopped(last_lines=[event["error"]]))
            elif event["event"] == "stopped" and not event.get("asked") and not self._has_ended:
                self._on_exit(host, msgspec.convert(event, Stopped))
            self._changed.notify_all()
        self._monitor.wake()

    def on_connection(self, host: str, to: str) -> None:
        """Record the first connection from a host to each service."""
        with self._changed:
            if to in self._services and host != to and (host, to) not in self._connections and not self._has_ended:
                self._connections.add((host, to))
                self._monitor.note_service("connected", host=host, to=to)

    def _on_health(self, host: str, status: str, output: str) -> None:
        progress = self._progress[host]
        if status == "healthy" and not progress.was_healthy:
            progress.was_healthy, self._advanced_at_s = True, time.monotonic()
            self._steps_ns.append(time.monotonic_ns())
            self._monitor.log(f"{self._label(host)} is healthy")
        progress.health, progress.health_output = status, output

    def _on_exit(self, host: str, stopped: Stopped) -> None:
        progress, succeeded = self._progress[host], (stopped.how, stopped.code) == ("exit", 0)
        progress.exits += 1
        progress.last_exit, progress.is_gone = stopped, not (stopped.restarts or stopped.permitted_by)
        if succeeded and not progress.completed:
            progress.completed, self._advanced_at_s = True, time.monotonic()
        if host not in self._services:
            return
        if succeeded and progress.is_gone:
            self._monitor.retire_service(host)
        progress.longest_up_s, progress.up_since_s = progress.longest_up(), None
        progress.restarts += stopped.restarts
        progress.restarted_late |= stopped.restarts and self._is_set_up
        if not self._is_set_up:
            self._steps_ns.append(time.monotonic_ns())
        is_spared = self.has_failed(host) and host not in self._required
        if is_spared or (self._is_set_up and (not succeeded or self._is_needed(host))):
            progress.late_exits += 1
            progress.is_down = True
            self._monitor.note_service("service-exited", service=progress.name)
        if progress.exits <= LOGGED_EXITS or progress.late_exits == 1:
            what = (
                "has completed" if succeeded and not (progress.late_exits or stopped.restarts) else stopped.describe()
            )
            sequel = "; no server depends on it, so the run continues" if is_spared else ""
            restart = "; its restart policy will restart it" if stopped.restarts else ""
            self._monitor.log(f"{self._label(host)} {what}{restart}{sequel}")

    def _is_needed(self, service: str) -> bool:
        name = self._progress[service].name
        servers = (startup for host, startup in self._startups.items() if host not in self._services)
        is_used = any(to == service for _, to in self._connections)
        return is_used or any(
            startup.depends_on.get(name) in ("service_started", "service_healthy") for startup in servers
        )

    # ---- the history -------------------------------------------------------------------------------------------------

    def end_setup(self, recorder: Recorder, run: RunOp) -> None:
        """Record the reports that were held back, by rules 2 and 3.  Later calls do nothing."""
        with self._changed:
            steps_ns, self._is_set_up = list(self._steps_ns), True
        recorder.release_reports(lambda reports: self._edit(reports, steps_ns, run))

    def _edit(self, reports: list[Report], steps_ns: list[int], run: RunOp) -> list[Report]:
        now, first_ns = time.monotonic_ns(), min((report.controller_ns for report in reports), default=0)
        exits = list(_exits_before_joining(reports))
        self._setup_exits = Counter(report.host for report in exits)
        last_exit_ns = {report.host: report.controller_ns for report in exits}
        began_ns = max([steps_ns[0], *last_exit_ns.values()])
        steps_ns = [began_ns, *(step_ns for step_ns in steps_ns if step_ns > began_ns)]
        steps_ns += [now] if self._services or self._checked else []  # either may still be forming the cluster
        deadline_ns = min(run.boot_deadline_ns, (run.at_fast_deadlines().deadlines.convergence_s or 0) * 1e9)
        floor_ns = next((step_ns for step_ns in steps_ns if now - step_ns < deadline_ns), steps_ns[-1])
        self._setup_s = round(max(0, floor_ns - first_ns) / 1e9, 1) if reports else 0.0
        return [
            report._replace(controller_ns=max(report.controller_ns, floor_ns))
            for report in reports
            if report.f not in _OF_A_PROCESS or report.controller_ns > last_exit_ns.get(report.host, -1)
        ]

    def on_shutdown(self) -> None:
        """We are about to stop the servers, which may end a service, too."""
        self._has_ended = True
        for progress in self._progress.values():
            progress.longest_up_s, progress.up_since_s = progress.longest_up(), None

    def end_fields(self) -> dict[str, Any]:
        """The fields of the op `end` that `checker.facts.services` reads."""
        ran = [host for host in self._services if not self._progress[host].why_unstarted]
        services = {self._progress[host].name: self._service_end(host) for host in ran}
        fields = {"services": services, "setup_s": self._setup_s, "setup_exits": dict(self._setup_exits)}
        return {name: msgspec.to_builtins(value) for name, value in fields.items() if value}

    def _service_end(self, host: str) -> ServiceEnd:
        if not (exits := self._progress[host].late_exits):
            return ServiceEnd(host, loop=self._loop(host))
        last = self._last_exit(host)
        return ServiceEnd(host, exits, last.restarts, printable(next(iter(last.last_lines), "")), self._loop(host))

    def _loop(self, host: str) -> RestartLoop | None:
        progress, last = self._progress[host], self._last_exit(host)
        if progress.restarts < LOOP_RESTARTS or not progress.restarted_late:
            return None
        servers = [spec for other, spec in self._specs.items() if other not in self._services]
        uses_servers = any(uses(self._specs[host], server) for server in servers)
        succeeded = (last.how, last.code) == ("exit", 0)
        return RestartLoop(progress.restarts, round(progress.longest_up(), 1), succeeded, uses_servers)


def _exits_before_joining(reports: Sequence[Report]) -> Iterator[Report]:
    joined: set[str] = set()
    for report in reports:
        if report.f == "state" and report.value.get("role") != "LOOKING":
            joined.add(report.host)
        elif report.f == "stopped" and report.value.get("restarts") and report.host not in joined:
            yield report
