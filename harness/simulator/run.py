"""One simulated run, from its seed to its verdict: the phases of `harness.runs.run`, in a simulated world.

    simulate(7)                        ->  SimulatedRun(valid, ...)
    simulate(7, bug="half-quorum")     ->  the same world with the bug in every server
    simulate(7, schedule=load(path))   ->  these faults, in the world of seed 7

The same arguments always give the same `SimulatedRun`, byte for byte.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker import verdict
from onethrone.checker.history import Op
from onethrone.checker.loading import load
from onethrone.checker.verdict import Verdict
from onethrone.harness.plan import generated_schedule
from onethrone.harness.replay import saved_messages
from onethrone.harness.results import run_op
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.simulator.clients import SimulatedClients
from onethrone.harness.simulator.clock import SECOND
from onethrone.harness.simulator.nemesis import SimulatedNemesis
from onethrone.harness.simulator.parameters import (
    SimulationParameters,
    generate_parameters,
    paced,
    simulated_fault_types,
)
from onethrone.harness.simulator.recorder import MemoryRecorder
from onethrone.harness.simulator.simulated_run import NAME, SimulatedRun, SimulatorSettings
from onethrone.harness.simulator.world import TooManySteps, World
from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.harness.systems.onethrone_system import EVENT_LINES, Onethrone
from onethrone.nemesis import generator
from onethrone.nemesis.extensions import plugins_naming
from onethrone.nemesis.faults import FAULT_TYPES, backends_of
from onethrone.nemesis.schedule import Schedule, ScheduleError
from onethrone.nemesis.script import SUPPORTING
from onethrone.node import bugs
from onethrone.node.config import OBSERVER, PARTICIPANT, SNAP_COUNT, EnsembleMember, ServerConfig
from onethrone.node.protocol.server import Server

START_S, READ_S = 30.0, 30.0
"""Maximum simulated seconds for the first election, and for the final reads."""


class _Quiet:
    """Discards progress messages."""

    def log(self, text: str) -> None:
        """Ignores the message."""
        pass


def simulate(
    seed: int,
    *,
    servers: int | None = None,
    schedule: Schedule | None = None,
    bug: str = "",
    settings: SimulatorSettings | None = None,
    parameters: SimulationParameters | None = None,
    save_to: Path | None = None,
    server_class: type[Server] | None = None,
) -> SimulatedRun:
    """Simulates one run, checks its history, and returns the result.

    Args:
        seed: Determines everything that the other arguments leave open.
        servers: Number of servers, including observers. Default: the schedule's, or 5.
        schedule: The faults to inject. Default: generated from the seed.
        bug: The name of a bug to plant in every server.
        settings: The cluster's configuration.
        parameters: How hostile the environment is. Default: generated from the seed.
        save_to: An empty folder, which becomes an ordinary run folder.
        server_class: Runs instead of the correct server or the planted bug.

    Raises:
        KeyError: No planted bug has that name.
        ScheduleError: The cluster is too small to generate a schedule for.
    """
    settings = settings or SimulatorSettings()
    servers = servers or (schedule.servers + settings.observers if schedule is not None else 5)
    parameters = parameters or generate_parameters(seed)
    if schedule is None and not bug and server_class is None:
        settings = _with_observers(settings, servers, parameters)
    value = run_value(seed, servers, bug, settings)
    is_generated = schedule is None
    schedule = schedule or generate_schedule(seed, servers, settings, parameters, value)
    server_class = server_class or (bugs.load(bug) if bug else Server)
    result = _Simulation(seed, value, schedule, parameters, settings, server_class).run(save_to)
    if (
        is_generated
        and result.valid is True
        and not result.verdict.failovers
        and _has_default_fault_types(seed, parameters)
    ):
        # Stated only where it decides the verdict, so that other runs repeat byte for byte from their schedules.
        result.ops[0].value["default_faults"] = True
        result = replace(result, verdict=check_ops(result.ops, save_to))
    if save_to is not None:
        from onethrone.harness.simulator.save_run import save_run  # it imports the report, which takes 0.1 s

        save_run(result, save_to)
    return result


def _has_default_fault_types(seed: int, parameters: SimulationParameters) -> bool:
    """Returns True if the parameters have the fault types that this seed picks by itself."""
    return parameters.fault_types == generate_parameters(seed).fault_types


def _with_observers(settings: SimulatorSettings, servers: int, parameters: SimulationParameters) -> SimulatorSettings:
    """Returns the settings with the seed's number of observers, if they allow that. Three voters always remain."""
    if not settings.swarm or settings.observers or settings.groups:
        return settings
    return msgspec.structs.replace(settings, observers=max(0, min(parameters.observers, servers - 3)))


def schedule_for_seed(
    seed: int, servers: int, settings: SimulatorSettings, parameters: SimulationParameters
) -> tuple[Schedule, SimulatorSettings]:
    """Returns the schedule and the settings that `simulate` uses for a seed if given no schedule or bug."""
    settings = _with_observers(settings, servers, parameters)
    return generate_schedule(seed, servers, settings, parameters, run_value(seed, servers, "", settings)), settings


def generate_schedule(
    seed: int, servers: int, settings: SimulatorSettings, parameters: SimulationParameters, value: dict[str, Any]
) -> Schedule:
    """Generates a seed's schedule from the fault types in `parameters`. Raises ScheduleError.

    `value` is the result of `run_value`.
    """
    for fault_type in parameters.fault_types:
        if fault_type in FAULT_TYPES and not FAULT_TYPES[fault_type].simulation:
            raise ScheduleError(f"{fault_type} faults cannot be simulated; use `onethrone run` instead")
    system, _ = _system(servers, "", settings)
    generator.check_fault_types(parameters.fault_types, backends_of(plugins_naming(parameters.fault_types)))
    # Fault types that the seed left out may still appear as supporting faults. Types that the user left out never do.
    is_default = _has_default_fault_types(seed, parameters)
    context = generated_schedule.context(
        value, system.profile().timing, parameters.fault_types or simulated_fault_types()
    )
    supporting = [
        fault_type
        for fault_type in SUPPORTING
        if is_default and fault_type in FAULT_TYPES and FAULT_TYPES[fault_type].simulation
    ]
    return generated_schedule.generate(
        value,
        context._replace(supporting=supporting, events=tuple(EVENT_LINES)),
        settings.duration_s,
        chosen_fault_types=() if is_default else parameters.fault_types,
        isolate_leader=True if is_default else None,
    )


def run_value(seed: int, servers: int, bug: str, settings: SimulatorSettings) -> dict[str, Any]:
    """Returns the value of the history's first op, `run`, which describes the simulated cluster."""
    system, ensemble = _system(servers, bug, settings)
    value = run_op.run_value(NAME, seed, system, ensemble, simulated=True)
    if policy := msgspec.to_builtins(settings.policy):
        value["warning_policy"] = policy
    return value


def _system(servers: int, bug: str, settings: SimulatorSettings) -> tuple[Onethrone, Ensemble]:
    """Returns the system under test and its ensemble, in which n1 is server 1, and so on."""
    name_of = {sid: f"n{sid}" for sid in range(1, servers + 1)}
    ensemble = Ensemble(
        {name: Node(name, sid, address_of(sid)) for sid, name in name_of.items()},
        tuple(name for sid, name in name_of.items() if sid > servers - settings.observers),
        tuple(tuple(name_of[sid] for sid in group) for group in settings.groups),
        {name_of[sid]: weight for sid, weight in settings.weights.items()},
        bug,
    )
    return Onethrone(settings.server_settings(), ensemble), ensemble


def address_of(sid: int) -> str:
    """Returns the simulated IP address of the server with this id."""
    return f"10.42.{sid >> 8}.{sid & 255}"


def check_ops(ops: Iterable[Op], folder: Path | None = None) -> Verdict:
    """Checks a history in memory, with the same result as `checker.verdict.check` on its file."""
    return verdict.check_table(load(ops), (folder or Path("simulated")) / "history.jsonl")


class _Simulation:
    """A simulated run in progress, which connects the world, the clients, the nemesis and the recorder."""

    def __init__(
        self,
        seed: int,
        value: dict[str, Any],
        schedule: Schedule,
        parameters: SimulationParameters,
        settings: SimulatorSettings,
        server_class: type[Server],
    ) -> None:
        self.seed, self.value, self.schedule, self.settings = seed, value, schedule, settings
        self.parameters = parameters
        parameters = paced(parameters, settings.tick_ms)
        ensemble = value["ensemble"]
        members = tuple(
            EnsembleMember(e["sid"], e["address"], 2888, 3888, OBSERVER if e["role"] == "observer" else PARTICIPANT)
            for e in ensemble.values()
        )
        configs = {
            name: ServerConfig(
                e["sid"],
                members,
                tick_ms=settings.tick_ms,
                init_limit=settings.init_limit,
                sync_limit=settings.sync_limit,
                max_notification_interval_ms=settings.max_notification_interval_ms,
                groups=tuple((number, frozenset(group)) for number, group in enumerate(settings.groups, 1)),
                weights=tuple(settings.weights.items()) if settings.groups else (),
                snap_count=parameters.snap_count or SNAP_COUNT,
            )
            for name, e in ensemble.items()
        }
        addresses = {name: e["address"] for name, e in ensemble.items()}
        self.world = World(seed, configs, addresses, parameters, server_class, self.report)
        self.world.bug = value["bug"] or ""
        self.record = MemoryRecorder(lambda: self.world.now)
        observers = [name for name, e in ensemble.items() if e["role"] == "observer"]
        self.observer = ClusterMonitor(self.record, ensemble, observers, _Quiet())  # type: ignore[arg-type]
        self.clients = SimulatedClients(self.world, self.record, parameters, seed)
        detect_s = _system(len(ensemble), "", settings)[0].profile().timing.detect_s
        self.nemesis = SimulatedNemesis(
            self.world, schedule, parameters, self.record, self.observer, self.on_phase, EVENT_LINES, detect_s
        )
        self.names = tuple(ensemble)
        self.waiting = True
        """Whether the run is still waiting for its first leader."""

    def run(self, save_to: Path | None) -> SimulatedRun:
        """Executes and checks the run. If `save_to` is given, the servers' logs are written there."""
        world = self.world
        for branch in self.parameters.branches or ():  # first, so that each precedes all other events of its time
            world.at(branch.at, self.reseed, branch.seed)
        if save_to is not None:
            world.open_logs(save_to)
        try:
            self.execute()
        finally:
            world.close()
        if save_to is not None and (messages := world.recorder.exchange()):
            saved_messages.write(save_to, messages)
        return SimulatedRun(
            seed=self.seed,
            servers=len(self.names),
            bug=world.bug,
            parameters=self.parameters,
            settings=self.settings,
            schedule=self.nemesis.recorded(),
            verdict=check_ops(self.record.ops, save_to),
            ops=self.record.ops,
            failures=world.failures,
            seconds=world.now / SECOND,
            messages=world.network.messages,
        )

    def reseed(self, seed: int) -> None:
        """Reseeds the random generators of the world, the clients and the nemesis."""
        self.world.reseed(seed)
        self.clients.random.seed(f"clients {seed}")
        self.nemesis.reseed(seed)

    def report(self, host: str, f: str, value: Any) -> None:
        """Records a host's event, matches it against the triggers, and notices the first convergence."""
        now = self.world.now
        self.observer.report(host, f, value, controller_ns=now, host_time=now, error_ns=0)
        self.nemesis.reported(host, f, value)
        if self.waiting and f == "state" and self.observer.converged(self.names):
            self.waiting = False

    def on_phase(self, name: str) -> None:
        """Reacts to the start of a phase by starting or stopping the background noise and the clients."""
        world = self.world
        if name == "calm":
            world.network.start_noise()
            self.clients.begin()
        elif name == "majority":
            world.in_fault_phase = False
        elif name == "end":
            self.clients.stop()

    def execute(self) -> None:
        """Starts the servers, runs the schedule and stops the servers, recording every op."""
        world, record = self.world, self.record
        record.note("controller", "info", "run", self.value)
        for host in world.hosts.values():
            world.at(world.random.randrange(1, 100_000_000), world.start, host)
        try:
            reason = self.run_schedule()
        except TooManySteps as overrun:
            reason = str(overrun)
        for host in world.hosts.values():
            if host.process is not None:
                world.stop(host.process)
        streams = {name: {"sent": host.events, "received": host.events} for name, host in world.hosts.items()}
        end = {"complete": not reason, "streams": streams} | ({"reason": reason} if reason else {})
        record.note("controller", "info", "end", end)

    def run_schedule(self) -> str | None:
        """Waits for the first leader, injects the faults, and reads the final state.

        Returns the reason if the run ended early, and otherwise None.
        """
        world = self.world
        world.run_while(lambda: self.waiting, round(START_S * SECOND))
        if self.waiting:
            world.run(round(START_S * SECOND))
            return f"the cluster did not elect a leader within {START_S:g} s of starting"
        self.nemesis.begin()
        while (due := self.nemesis.due) is not None:
            world.run(due)
        world.run(world.now + 1)
        self.clients.read_everything(world.now + round(READ_S * SECOND))
        return None
