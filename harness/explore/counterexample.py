"""Replays a path through the state space on real servers, and saves it as an ordinary run folder.

The model.  An exploration knows the path to each state as a list of choices.  `PathRunner` follows them, and gives each
event to a server with real times and connection ids.  The servers' reports form a history, which the checkers judge.
If a server does not reach the state that the exploration predicted, the exploration has a defect (`HarnessError`).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import inf
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.verdict import Verdict
from onethrone.harness import HarnessError
from onethrone.harness.explore.canonical import MS
from onethrone.harness.explore.convergence import STEPS_MAX
from onethrone.harness.explore.server_states import (
    ACCEPTED,
    CUT,
    DIAL,
    DIES,
    GONE,
    LATER,
    START,
    WRITE,
    LocalEvent,
    core_events,
)
from onethrone.harness.explore.state_space import PARTITION, SETTINGS, State, StateSpace, Transition
from onethrone.harness.plan.options import EnsemblePlan, NemesisPlan, TimePlan
from onethrone.harness.plan.schema import HostsPlan, Plan
from onethrone.harness.report import report_run
from onethrone.harness.results import verdict_file
from onethrone.harness.simulator.recorder import MemoryRecorder
from onethrone.harness.simulator.run import judge, run_value
from onethrone.harness.workloads.operations import ranges
from onethrone.nemesis import grudges
from onethrone.nemesis.faults import Fault, ResolvedFault
from onethrone.nemesis.schedule import Schedule
from onethrone.node.agent.agent import code_version
from onethrone.node.agent.journal import Journal
from onethrone.node.agent.storage import STORAGE_EFFECTS, Disk
from onethrone.node.protocol.events import Dial, Durable, Effect, Reply, Report
from onethrone.node.protocol.server import Server

NAME = "explored"
"""The name of every counterexample's run, and of its folder in the results."""
_READERS = 1000
"""The first process number of the clients that do the final reads."""
BEGIN = 1_000 * MS
"""When all servers start; the run itself begins at 0."""


class _RealServer:
    """One server, across its restarts."""

    def __init__(self, name: str, number: int, journal: Journal | None) -> None:
        self.name = name
        self.number = number
        """The number of its state in the exploration."""
        self.journal = journal
        self.disk = Disk(Durable(0, 0, 0, b"", ()))
        self.server: Server | None = None
        self.conns: list[int] = []
        """By label."""
        self.accepted = self.starts = self.events = 0


class PathRunner:
    """Runs one path through `space`. The servers' journals are written to `folder`, if there is one."""

    def __init__(self, space: StateSpace, folder: Path | None) -> None:
        self.space = space
        self.bug = space.bug
        self.now = 0
        self.record = MemoryRecorder(lambda: self.now)
        self.servers = {}
        for sid in range(1, space.bounds.servers + 1):
            journal = None
            if folder is not None:
                (folder / f"n{sid}").mkdir()
                journal = Journal(str(folder / f"n{sid}" / "journal.jsonl"))
            self.servers[sid] = _RealServer(f"n{sid}", space.steps.initial_state(sid), journal)
        self.code = code_version() if folder is not None else ""
        self.faults: list[tuple[ResolvedFault, float]] = []
        """Each fault with its end, in seconds since the servers started."""

    def run_path(self, choices: Iterable[int]) -> Verdict:
        value = run_value(0, self.space.bounds.servers, self.bug, SETTINGS) | {"name": NAME}
        self.record.note("controller", "info", "run", value)
        self.now = BEGIN
        transition = self.space.initial()
        for sid in self.servers:
            self._apply(sid, (START,), -1)
        for choice in choices:
            transition = self._follow(self.space.transition(transition.state, choice))
        if self.space.bounds.writes:
            self._read_all(transition.state)
        self._end()
        return judge(self.record.ops)

    def _follow(self, transition: Transition) -> Transition:
        for sid, event, performed in transition.actions:
            if sid:
                self._apply(sid, event, performed)
            else:
                self._apply_to_ensemble(event)
        self._compare(transition.state)
        return transition

    # ---- the world -------------------------------------------------------------------------------------------------

    def _apply_to_ensemble(self, event: LocalEvent) -> None:
        if event[0] == LATER:
            self.now += event[1]
            for real in self.servers.values():
                if real.server is not None:
                    real.number = self.space.steps.step(real.number, event).after
        elif event[0] == CUT:
            names = [real.name for real in self.servers.values()]
            side = [real.name for sid, real in self.servers.items() if event[1] >> sid & 1]
            parts = (side, [name for name in names if name not in side])
            fault = Fault(f"f{len(self.faults) + 1}", "partition", self._since_begin(), shape="halves")
            resolved = ResolvedFault(fault, tuple(names), (), "", grudges.to_dict(grudges.complete(names, parts)))
            self._fault(resolved, {name: {"links": len(parts[name in side])} for name in names})
        else:
            self._end_fault("partition")

    def _fault(self, resolved: ResolvedFault, evidence: dict[str, Any]) -> None:
        self.faults.append((resolved, inf))
        value = resolved.value("start")
        self.record.note("nemesis", "invoke", resolved.fault.kind, value)
        began = dict.fromkeys(evidence, self.now)
        self.record.note("nemesis", "ok", resolved.fault.kind, {**value, "evidence": evidence, "began": began})

    def _end_fault(self, kind: str, host: str = "") -> None:
        for at, (resolved, ended_s) in enumerate(self.faults):
            if ended_s == inf and resolved.fault.kind == kind and (not host or host in resolved.hosts):
                self.faults[at] = (resolved, self._since_begin())
                self.record.note("nemesis", "invoke", kind, resolved.value("stop"))
                evidence: dict[str, Any] = {name: {} for name in resolved.hosts}
                self.record.note("nemesis", "ok", kind, {**resolved.value("stop"), "evidence": evidence})
                return

    # ---- servers ---------------------------------------------------------------------------------------------------

    def _apply(self, sid: int, event: LocalEvent, performed: int) -> None:
        real, steps = self.servers[sid], self.space.steps
        if event[0] == DIES:
            real.number = steps.death(real.number)
            self._die(real)
            return
        step = steps.step(real.number, event)
        if event[0] == WRITE:
            self.record.operation(event[1], "invoke", "create", event[1], real.name)
        try:
            effects = self._start(real) if event[0] == START else self._deliver(real, event)
        except Exception as error:
            if not step.suspicion:  # not the core's: a journal cannot be written
                raise
            if real.server is not None:  # no promise is broken by that, but the search must not end as complete
                raise HarnessError(step.suspicion, remedy="Fix the core, and explore again.") from error
            real.number = step.after
            self._report(real, "stopped", {"how": "exit", "code": 1, "reason": f"{type(error).__name__}: {error}"})
            return
        if performed >= 0:
            effects = effects[: step.up_to[performed]]
        dialed = iter([effect.conn for effect in effects if isinstance(effect, Dial)])
        conns = dict(enumerate(real.conns)) | {
            effect[1]: conn for effect, conn in zip([e for e in step.effects if e[0] == DIAL], dialed, strict=False)
        }
        for effect in effects:
            self._perform(real, effect)
        if performed >= 0:
            real.number = step.dead_after[performed]
            self._die(real)
            return
        real.number = step.after
        names = {name: label for label, name in enumerate(step.names) if name != GONE}
        real.conns = [conns[names[name]] for name in range(len(names))]

    def _start(self, real: _RealServer) -> list[Effect]:
        self._end_fault("kill", real.name)
        durable = real.disk.load()
        real.disk = Disk(durable)
        config = self.space.steps.configs[int(real.name[1:])]
        real.server = self.space.steps.server_class(config, durable)
        real.conns, real.accepted = [], 0
        real.starts += 1
        self._report(real, "started", {"pid": 100 + real.starts, "sid": config.sid, "bug": self.bug})
        effects = real.server.start(self.now)
        if real.journal is not None:
            real.journal.start(self.now, effects, config=config, durable=durable, bug=self.bug, code=self.code)
        return effects

    def _deliver(self, real: _RealServer, event: LocalEvent) -> list[Effect]:
        assert real.server is not None
        if event[0] == ACCEPTED:
            real.accepted += 2
            real.conns.append(real.accepted)
        effects: list[Effect] = []
        for core_event in core_events(event, self.space.steps.messages, real.conns):
            step_effects = real.server.step(self.now, core_event)
            if real.journal is not None:
                real.journal.step(self.now, core_event, step_effects)
            effects += step_effects
        return effects

    def _perform(self, real: _RealServer, effect: Effect) -> None:
        if isinstance(effect, STORAGE_EFFECTS):
            real.disk.perform(effect)
        elif isinstance(effect, Report):
            self._report(real, "state", effect.op_value)
        elif isinstance(effect, Reply):
            value, succeeded = effect.session, not effect.error
            self.record.operation(value, "ok" if succeeded else "info", "create", value, real.name)

    def _report(self, real: _RealServer, f: str, value: Any) -> None:
        real.events += 1
        self.record.append_report(real.name, f, value, controller_ns=self.now, host_time=self.now, error_ns=0)

    def _die(self, real: _RealServer) -> None:
        fault = Fault(f"f{len(self.faults) + 1}", "kill", self._since_begin(), targets="follower")
        real.server = None
        self._report(real, "stopped", {"how": "signal", "code": 9, "asked": "kill", "pid": 100 + real.starts})
        epochs = real.disk.epochs
        stored = {"accepted_epoch": epochs["acceptedEpoch"], "current_epoch": epochs["currentEpoch"]}
        self._report(real, "stored", stored)
        self._fault(ResolvedFault(fault, (real.name,), (real.name,), "explored"), {real.name: {"gone": True}})

    def _compare(self, state: State) -> None:
        """Check that the real servers are in the states that the exploration predicted."""
        steps = self.space.steps
        for real, number in zip(self.servers.values(), state[0], strict=True):
            expected = steps.states[number].server
            if real.number != number or (real.server and real.server.state()) != (expected and expected.state()):
                raise HarnessError(f"the exploration is wrong: {real.name} did not reach the predicted state")

    # ---- the end ---------------------------------------------------------------------------------------------------

    def _read_all(self, state: State) -> None:
        """Record a final read on every server, if all of them serve. A tick passes first, instead of a sync."""
        space, until = self.space, self.now + SETTINGS.tick_ms * MS
        for _ in range(STEPS_MAX):
            if state[2][PARTITION] or not space.agreed(state):
                return
            if self.now > until and not any(link[6] or link[7] for link in state[1]):
                break
            state = self._follow(space.default(state)).state
        else:  # no time passes, so a read could be early
            return
        self.record.note("controller", "info", "phase", {"phase": "end"})
        for sid, real in self.servers.items():
            values = ranges(sorted(space.local[real.number].holds))
            self.record.operation(_READERS + sid, "invoke", "read-all", None, real.name)
            self.record.operation(_READERS + sid, "ok", "read-all", values, real.name)

    def _end(self) -> None:
        """Stop the servers, and finish the history and the journals."""
        note = self.record.note
        for real in self.servers.values():
            if real.server is not None:
                self._report(
                    real, "stopped", {"how": "exit", "code": 0, "reason": "signal 15", "pid": 100 + real.starts}
                )
        streams = {real.name: {"sent": real.events, "received": real.events} for real in self.servers.values()}
        note("controller", "info", "end", {"complete": True, "streams": streams})
        for real in self.servers.values():
            if real.journal is not None:
                real.journal.close()

    def _since_begin(self) -> float:
        return (self.now - BEGIN) / 1e9

    def schedule(self) -> Schedule:
        """Only the faults, for a run on hosts or in the simulator, where they hit at about the same times."""
        ended_s = self._since_begin()
        faults = tuple(
            msgspec.structs.replace(resolved.fault, for_s=max(0.001, fault_end_s - resolved.fault.at_s))
            for resolved, fault_end_s in self.faults
        )
        return Schedule(
            seed=0,
            servers=self.space.bounds.servers,
            duration_s=ended_s + 25,
            warm_up_s=0,
            majority_at_s=ended_s + 1,
            full_recovery_at_s=ended_s + 13,
            faults=faults,
        )


def save_counterexample(space: StateSpace, choices: Sequence[int], folder: Path, command: str) -> Verdict:
    """Save the path as an ordinary run folder. `command` finds it again. Raises OSError."""
    runner = PathRunner(space, folder)
    verdict = runner.run_path(choices)
    schedule = runner.schedule()
    plan = Plan(
        name=NAME,
        system_settings=SETTINGS.server_settings(),
        hosts=HostsPlan(simulated=space.bounds.servers),
        ensemble=EnsemblePlan(bug=space.bug),
        time=TimePlan(limit_s=schedule.duration_s),
        nemesis=NemesisPlan(schedule="schedule.json"),
    )
    (folder / "plan.toml").write_text(plan.to_toml(), encoding="utf-8")
    schedule.save(folder / "schedule.json")
    (folder / "history.jsonl").write_bytes(runner.record.encoded())
    verdict_file.write(verdict, folder / "results.json")
    report_run(folder, verdict, command)
    return verdict
