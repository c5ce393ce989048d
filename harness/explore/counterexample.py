"""The way to a state once more, with real servers: an ordinary run's folder, with a history, a verdict and journals.

The model.  An exploration knows the way to each state as a list of choices.  `retell` takes the same ways again, and
tells a server with real times and connections what its `LocalState` was told.  Whatever the servers report goes into
the history, and the checkers judge that.  If a server does not come out in the state that the exploration had, the
exploration is wrong, and says so (`HarnessError`).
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
from onethrone.harness.explore.state_space import DIVIDED, SETTINGS, State, StateSpace, Transition
from onethrone.harness.plan.schema import EnsemblePlan, HostsPlan, NemesisPlan, Plan, TimePlan
from onethrone.harness.report import report_run
from onethrone.harness.results import verdict_file
from onethrone.harness.simulator.recorder import MemoryRecorder
from onethrone.harness.simulator.run import judge, run_value
from onethrone.harness.workloads.registers import ranges
from onethrone.nemesis import grudges
from onethrone.nemesis.faults import Fault, Resolved
from onethrone.nemesis.schedule import Schedule
from onethrone.node.agent.agent import code_version
from onethrone.node.agent.journal import Journal
from onethrone.node.agent.storage import STORAGE_EFFECTS, Disk
from onethrone.node.protocol.events import Dial, Durable, Effect, Reply, Report
from onethrone.node.protocol.server import Server

NAME = "explored"
"""The name of every run that an exploration keeps, and so of the folder that it is kept in."""
_READERS = 1000
"""Clients that read in the end have higher numbers than those that write."""
BEGIN = 1_000 * MS
"""When all servers start; the run itself begins at 0."""


class _Retold:
    """One server, through all of its lives."""

    def __init__(self, name: str, number: int, journal: Journal | None) -> None:
        self.name = name
        self.number = number
        """Of the state that it has in the exploration."""
        self.journal = journal
        self.disk = Disk(Durable(0, 0, 0, b"", ()))
        self.server: Server | None = None
        self.conns: list[int] = []
        """By label."""
        self.accepted = self.lives = self.events = 0


class PathRunner:
    """One way through the states of `ensembles`; `folder` gets the servers' journals."""

    def __init__(self, ensembles: StateSpace, folder: Path | None) -> None:
        self.ensembles = ensembles
        self.bug = ensembles.bug
        self.now = 0
        self.record = MemoryRecorder(lambda: self.now)
        self.servers = {}
        for sid in range(1, ensembles.bounds.servers + 1):
            journal = None
            if folder is not None:
                (folder / f"n{sid}").mkdir()
                journal = Journal(str(folder / f"n{sid}" / "journal.jsonl"))
            self.servers[sid] = _Retold(f"n{sid}", ensembles.steps.newcomer(sid), journal)
        self.code = code_version() if folder is not None else ""
        self.faults: list[tuple[Resolved, float]] = []
        """With the time at which each was over, in seconds since the servers started."""

    def retell(self, choices: Iterable[int]) -> Verdict:
        value = run_value(0, self.ensembles.bounds.servers, self.bug, SETTINGS) | {"name": NAME}
        self.record.note("controller", "info", "run", value)
        self.now = BEGIN
        way = self.ensembles.first()
        for sid in self.servers:
            self._act(sid, (START,), -1)
        for choice in choices:
            way = self._take(self.ensembles.way(way.state, choice))
        if self.ensembles.bounds.writes:
            self._read_all(way.state)
        self._end()
        return judge(self.record.ops)

    def _take(self, way: Transition) -> Transition:
        for sid, event, performed in way.acts:
            if sid:
                self._act(sid, event, performed)
            else:
                self._world(event)
        self._compare(way.state)
        return way

    # ---- the world -------------------------------------------------------------------------------------------------

    def _world(self, event: LocalEvent) -> None:
        if event[0] == LATER:
            self.now += event[1]
            for told in self.servers.values():
                if told.server is not None:
                    told.number = self.ensembles.steps.step(told.number, event).after
        elif event[0] == CUT:
            names = [told.name for told in self.servers.values()]
            side = [told.name for sid, told in self.servers.items() if event[1] >> sid & 1]
            parts = (side, [name for name in names if name not in side])
            fault = Fault(f"f{len(self.faults) + 1}", "partition", self._since_begin(), shape="halves")
            resolved = Resolved(fault, tuple(names), (), "", grudges.to_dict(grudges.complete(names, parts)))
            self._fault(resolved, {name: {"links": len(parts[name in side])} for name in names})
        else:
            self._over("partition")

    def _fault(self, resolved: Resolved, evidence: dict[str, Any]) -> None:
        self.faults.append((resolved, inf))
        value = resolved.value("start")
        self.record.note("nemesis", "invoke", resolved.fault.kind, value)
        began = dict.fromkeys(evidence, self.now)
        self.record.note("nemesis", "ok", resolved.fault.kind, {**value, "evidence": evidence, "began": began})

    def _over(self, kind: str, host: str = "") -> None:
        for at, (resolved, over) in enumerate(self.faults):
            if over == inf and resolved.fault.kind == kind and (not host or host in resolved.hosts):
                self.faults[at] = (resolved, self._since_begin())
                self.record.note("nemesis", "invoke", kind, resolved.value("stop"))
                evidence: dict[str, Any] = {name: {} for name in resolved.hosts}
                self.record.note("nemesis", "ok", kind, {**resolved.value("stop"), "evidence": evidence})
                return

    # ---- servers ---------------------------------------------------------------------------------------------------

    def _act(self, sid: int, event: LocalEvent, performed: int) -> None:
        told, steps = self.servers[sid], self.ensembles.steps
        if event[0] == DIES:
            told.number = steps.death(told.number)
            self._die(told)
            return
        step = steps.step(told.number, event)
        if event[0] == WRITE:
            self.record.operation(event[1], "invoke", "create", event[1], told.name)
        try:
            effects = self._start(told) if event[0] == START else self._tell(told, event)
        except Exception as error:
            if not step.wrong:  # not the core's: a journal cannot be written
                raise
            if told.server is not None:  # no promise is broken by that, but the search must not end as complete
                raise HarnessError(step.wrong, remedy="Fix the core, and explore again.") from error
            told.number = step.after
            self._report(told, "stopped", {"how": "exit", "code": 1, "reason": f"{type(error).__name__}: {error}"})
            return
        if performed >= 0:
            effects = effects[: step.up_to[performed]]
        dialled = iter([effect.conn for effect in effects if isinstance(effect, Dial)])
        conns = dict(enumerate(told.conns)) | {
            effect[1]: conn for effect, conn in zip([e for e in step.effects if e[0] == DIAL], dialled, strict=False)
        }
        for effect in effects:
            self._perform(told, effect)
        if performed >= 0:
            told.number = step.dead_after[performed]
            self._die(told)
            return
        told.number = step.after
        names = {name: label for label, name in enumerate(step.names) if name != GONE}
        told.conns = [conns[names[name]] for name in range(len(names))]

    def _start(self, told: _Retold) -> list[Effect]:
        self._over("kill", told.name)
        durable = told.disk.load()
        told.disk = Disk(durable)
        config = self.ensembles.steps.configs[int(told.name[1:])]
        told.server = self.ensembles.steps.server_class(config, durable)
        told.conns, told.accepted = [], 0
        told.lives += 1
        self._report(told, "started", {"pid": 100 + told.lives, "sid": config.sid, "bug": self.bug})
        effects = told.server.start(self.now)
        if told.journal is not None:
            told.journal.start(self.now, effects, config=config, durable=durable, bug=self.bug, code=self.code)
        return effects

    def _tell(self, told: _Retold, event: LocalEvent) -> list[Effect]:
        assert told.server is not None
        if event[0] == ACCEPTED:
            told.accepted += 2
            told.conns.append(told.accepted)
        effects: list[Effect] = []
        for each in core_events(event, self.ensembles.steps.messages, told.conns):
            answer = told.server.step(self.now, each)
            if told.journal is not None:
                told.journal.step(self.now, each, answer)
            effects += answer
        return effects

    def _perform(self, told: _Retold, effect: Effect) -> None:
        if isinstance(effect, STORAGE_EFFECTS):
            told.disk.perform(effect)
        elif isinstance(effect, Report):
            self._report(told, "state", effect.op_value)
        elif isinstance(effect, Reply):
            value, well = effect.session, not effect.error
            self.record.operation(value, "ok" if well else "info", "create", value, told.name)

    def _report(self, told: _Retold, f: str, value: Any) -> None:
        told.events += 1
        self.record.heard(told.name, f, value, controller_ns=self.now, host_time=self.now, error_ns=0)

    def _die(self, told: _Retold) -> None:
        fault = Fault(f"f{len(self.faults) + 1}", "kill", self._since_begin(), targets="follower")
        told.server = None
        self._report(told, "stopped", {"how": "signal", "code": 9, "pid": 100 + told.lives})
        epochs = told.disk.epochs
        stored = {"accepted_epoch": epochs["acceptedEpoch"], "current_epoch": epochs["currentEpoch"]}
        self._report(told, "stored", stored)
        self._fault(Resolved(fault, (told.name,), (told.name,), "explored"), {told.name: {"gone": True}})

    def _compare(self, state: State) -> None:
        """The real servers are where the exploration had them."""
        steps = self.ensembles.steps
        for told, number in zip(self.servers.values(), state[0], strict=True):
            expected = steps.states[number].server
            if told.number != number or (told.server and told.server.state()) != (expected and expected.state()):
                raise HarnessError(f"the exploration is wrong: {told.name} did not come out as it had been")

    # ---- the end ---------------------------------------------------------------------------------------------------

    def _read_all(self, state: State) -> None:
        """Clients read what the servers hold, if all of them serve.  A tick passes first, in the place of a sync."""
        ensembles, until = self.ensembles, self.now + SETTINGS.tick_ms * MS
        for _ in range(STEPS_MAX):
            if state[2][DIVIDED] or not ensembles.agreed(state):
                return
            if self.now > until and not any(link[6] or link[7] for link in state[1]):
                break
            state = self._take(ensembles.usual(state)).state
        else:  # no time passes, so a read could be early
            return
        self.record.note("controller", "info", "phase", {"phase": "end"})
        for sid, told in self.servers.items():
            values = ranges(sorted(ensembles.local[told.number].holds))
            self.record.operation(_READERS + sid, "invoke", "read-all", None, told.name)
            self.record.operation(_READERS + sid, "ok", "read-all", values, told.name)

    def _end(self) -> None:
        """The servers are stopped."""
        note = self.record.note
        for told in self.servers.values():
            if told.server is not None:
                self._report(
                    told, "stopped", {"how": "exit", "code": 0, "reason": "signal 15", "pid": 100 + told.lives}
                )
        streams = {told.name: {"sent": told.events, "received": told.events} for told in self.servers.values()}
        note("controller", "info", "end", {"complete": True, "streams": streams})
        for told in self.servers.values():
            if told.journal is not None:
                told.journal.close()

    def _since_begin(self) -> float:
        return (self.now - BEGIN) / 1e9

    def schedule(self) -> Schedule:
        """The faults alone, for a run on hosts or in the simulator: there they hit at about these times."""
        over = self._since_begin()
        faults = tuple(
            msgspec.structs.replace(resolved.fault, for_s=max(0.001, ended - resolved.fault.at_s))
            for resolved, ended in self.faults
        )
        return Schedule(0, self.ensembles.bounds.servers, over + 25, 0, over + 1, over + 13, faults)


def save_counterexample(ensembles: StateSpace, choices: Sequence[int], folder: Path, command: str) -> Verdict:
    """Make an ordinary run's folder of the way; `command` finds it again.  Raises OSError."""
    retelling = PathRunner(ensembles, folder)
    verdict = retelling.retell(choices)
    schedule = retelling.schedule()
    plan = Plan(
        name=NAME,
        system_settings=SETTINGS.of_servers(),
        hosts=HostsPlan(simulated=ensembles.bounds.servers),
        ensemble=EnsemblePlan(bug=ensembles.bug),
        time=TimePlan(limit_s=schedule.duration_s),
        nemesis=NemesisPlan(schedule="schedule.json"),
    )
    (folder / "plan.toml").write_text(plan.to_toml(), encoding="utf-8")
    schedule.save(folder / "schedule.json")
    (folder / "history.jsonl").write_bytes(retelling.record.encoded())
    verdict_file.write(verdict, folder / "results.json")
    report_run(folder, verdict, command)
    return verdict
