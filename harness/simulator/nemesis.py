"""Drives the conductor (`nemesis.scheduler`) in a simulated world: by the world's queue, in virtual time.

Each host carries out its part of a fault a little after it was told (`SimulationParameters.fault_latency`), at its own instant, and
answers when that is done.  What a kind of fault does to the world is in `harness.simulator.fault_models`.

A fault that waits for an event begins at exactly the instant that its schedule names: when everything is done that
belongs to the step of the server which reported the event, and `after_ms` later.  The first server that reports it is
the only one.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import msgspec

from onethrone.harness import UsageError
from onethrone.harness.plan.generator import check_events
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.simulator.clock import MS, SECOND
from onethrone.harness.simulator.fault_models import FAULT_MODELS, Evidence, FaultContext
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.recorder import MemoryRecorder
from onethrone.harness.simulator.topology import SimulatedHost
from onethrone.harness.simulator.world import World
from onethrone.harness.systems.base import EventLines
from onethrone.nemesis.faults import Resolved, When
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.scheduler import (
    START,
    Arm,
    Commands,
    Dispatch,
    HostAnswer,
    NemesisScheduler,
    RecordOp,
    StopAfter,
    TimelineEntry,
)
from onethrone.nemesis.targets import View

_NO_VIEW = View(())
"""Only a fault that starts is aimed."""


class _Sent:
    """A fault's start or stop that was sent to these hosts `at` this time, and their answers so far."""

    def __init__(self, send: Dispatch, hosts: list[str], at: int) -> None:
        self.send = send
        self.hosts = hosts
        self.at = at
        self.answers: dict[str, HostAnswer] = {}


class _Armed:
    """A fault that waits: on each host, how many lines of its events were there."""

    def __init__(self, arm: Arm, when: When, lines: EventLines) -> None:
        self.arm = arm
        self.when = when
        self._lines = lines
        self._seen = dict.fromkeys(arm.hosts, 0)

    def reports(self, host: str, line: str) -> bool:
        """Whether the fault is due with this line of the host."""
        if host not in self._seen:
            return False
        self._seen[host] += all(text in line for text in self._lines[self._seen[host] % len(self._lines)])
        return self._seen[host] == self.when.nth * len(self._lines)


class SimulatedNemesis:
    """Carries one schedule out; `begin` puts its timeline into the world's queue, `phase` is called at each phase."""

    def __init__(
        self,
        world: World,
        schedule: Schedule,
        parameters: SimulationParameters,
        record: MemoryRecorder,
        observer: ClusterMonitor,
        phase: Callable[[str], None],
        events: Mapping[str, EventLines],
    ) -> None:
        self._world = world
        self._knobs = parameters
        self._record = record
        self._observer = observer
        self._on_phase = phase
        self._random = random.Random(f"nemesis {schedule.seed}")
        self._conductor = NemesisScheduler(schedule)
        for fault in schedule.faults:
            if fault.kind not in FAULT_MODELS:
                raise UsageError(
                    f"{fault.id}: {fault.kind} cannot be simulated",
                    remedy="Take it out of the schedule, or run on hosts.",
                )
        self._events = events
        self._armed: dict[str, _Armed] = {}
        check_events(schedule, events, "schedule")
        stage = FaultContext(world, parameters, self._random)
        self._carriers = {kind: carrier(stage) for kind, carrier in FAULT_MODELS.items()}

    def reseed(self, seed: int) -> None:
        self._random.seed(f"nemesis {seed}")

    def begin(self) -> None:
        """The schedule's time 0 is now."""
        for due in self._conductor.timeline():
            self._world.at(self._world.now + round(due.at_s * SECOND), self._due, due)

    def _due(self, due: TimelineEntry) -> None:
        view = self._observer.view(self._conductor.broken) if due.step == START else _NO_VIEW
        self._carry_out(self._conductor.on_due(due, view))
        if due.phase:
            self._on_phase(due.phase)

    def _carry_out(self, todo: Commands) -> None:
        for what in todo:
            if isinstance(what, RecordOp):
                self._record.note(what.process, what.type, what.f, what.value, error=what.error, at=what.at)
            elif isinstance(what, Dispatch):
                self._send(what)
            elif isinstance(what, Arm):
                self._arm(what)
            elif isinstance(what, StopAfter):
                self._world.at(self._world.now + round(what.for_s * SECOND), self._again, what.resolved)
            else:
                raise AssertionError("a simulated host never fails to stop a fault")

    def _again(self, resolved: Resolved) -> None:
        self._carry_out(self._conductor.on_timer(resolved.fault.id))

    # ---- faults that wait for an event -------------------------------------------------------------------------------

    def _arm(self, arm: Arm) -> None:
        when = arm.fault.when
        assert when is not None
        armed = self._armed[arm.fault.id] = _Armed(arm, when, self._events[when.event])
        self._world.at(self._world.now + round(when.within_s * SECOND), self._missed, armed)

    def reported(self, host: str, f: str, value: Any) -> None:
        """A server reports something, as its own line would say it."""
        if not self._armed:
            return
        line = msgspec.json.encode({"f": f, "value": value}).decode()
        for fault_id, armed in list(self._armed.items()):
            if armed.reports(host, line):
                del self._armed[fault_id]
                self._world.at(self._world.now + round(armed.when.after_ms * MS), self._begin_at_once, armed.arm, host)

    def _begin_at_once(self, arm: Arm, name: str) -> None:
        """The event came: the server's own host begins, if the fault is aimed at it."""
        world, resolved, due = self._world, arm.hosts[name], self._world.now

        def done(seen: Evidence) -> None:
            self._heard(arm, {name: HostAnswer(True, seen, began=due, done=world.now, due=due)})

        if resolved is None or name not in resolved.hosts:
            done({})
        else:
            self._carriers[resolved.fault.kind].inject(resolved, world.hosts[name], done)

    def _missed(self, armed: _Armed) -> None:
        if self._armed.get(armed.arm.fault.id) is armed:
            del self._armed[armed.arm.fault.id]
            error = f"the event did not come within {armed.when.within_s:g} s"
            self._heard(armed.arm, {host: HostAnswer(False, {}, error) for host in armed.arm.hosts})

    def _heard(self, arm: Arm, answers: dict[str, HostAnswer]) -> None:
        view = self._observer.view(self._conductor.broken)
        self._carry_out(self._conductor.on_trigger(arm.fault.id, answers, view))

    # ---- orders to hosts ---------------------------------------------------------------------------------------------

    def _send(self, send: Dispatch) -> None:
        """To each of its hosts, each at its own instant; the conductor hears when the last one is done."""
        world, resolved = self._world, send.resolved
        hosts = [host for host in resolved.hosts if host not in send.done]
        sent = _Sent(send, hosts, world.now)
        if not hosts:
            self._answered(sent)
        for name in hosts:
            latency = round(self._random.random() * self._knobs.fault_latency)
            world.at(world.now + latency, self._arrive, sent, world.hosts[name])

    def _arrive(self, sent: _Sent, host: SimulatedHost) -> None:
        carrier = self._carriers[sent.send.resolved.fault.kind]
        done = partial(self._done, sent, host.name, self._world.now)
        if sent.send.step == START:
            carrier.inject(sent.send.resolved, host, done)
        else:
            carrier.undo(sent.send.resolved, host, done)

    def _done(self, sent: _Sent, host: str, began: int, seen: Evidence) -> None:
        sent.answers[host] = HostAnswer(True, seen, "", False, began, self._world.now, 0)
        if len(sent.answers) == len(sent.hosts):
            self._answered(sent)

    def _answered(self, sent: _Sent) -> None:
        in_order = {host: sent.answers[host] for host in sent.hosts}
        took_ms = (self._world.now - sent.at) / 1e6
        self._carry_out(self._conductor.on_answers(sent.send.resolved.fault.id, in_order, took_ms))
