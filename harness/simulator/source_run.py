"""What a schedule, or a run's folder, says of the runs that are to come: faults, ensemble, settings, and planted bug.

given(Path("results/latest"))            a run, simulated or on hosts: all that it was
given(Path("tests/schedules/x.json"))   a schedule alone: its faults and the number of its servers
"""

from __future__ import annotations

import json
import shlex
from pathlib import Path

import msgspec

from onethrone.checker import catalog
from onethrone.checker.history import JSON_ERRORS
from onethrone.harness import UsageError
from onethrone.harness.common import files
from onethrone.harness.plan.generator import check_events
from onethrone.harness.results import run_op
from onethrone.harness.simulator import ensembles
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.simulated_run import RunInputs, SimulatorSettings
from onethrone.harness.systems import registry
from onethrone.harness.systems.base import Ensemble, events_of
from onethrone.nemesis import schedule as schedules
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.schedule import Schedule, ScheduleError

DURATION_MAX_S = 86_400.0
"""Of simulated time, as with --time-limit; a schedule of a run on hosts may be longer."""


class SourceRun(msgspec.Struct, frozen=True):
    """The schedule, and where it is a run's, what else that run was."""

    schedule: Schedule | None = None
    seed: int | None = None
    """A simulated run's."""
    servers: int = 0
    settings: SimulatorSettings = SimulatorSettings()
    bug: str = ""
    broken: tuple[str, ...] = ()
    """Promises that the run broke, that of the first violation first."""
    parameters: SimulationParameters | None = None
    """A simulated run's; after shrinking they are not those of its seed any more."""
    of_a_run: bool = False
    """Whether a run's files stand beside the schedule."""
    left_out: tuple[str, ...] = ()
    """What the plan of a run on hosts sets, and the simulator has not."""

    def differences(self, bug: str) -> list[str]:
        """Sentences on how simulated runs with this planted bug ("" for none) differ from the run that was given."""
        found = []
        if self.of_a_run and bug != self.bug:
            found.append(f"this run tested {_server(self.bug)}; what follows is about {_server(bug)}")
        if self.left_out:
            found.append(f"the simulator ignores {join_names([*self.left_out])} of this run's plan")
        return found

    def parameters_for(self, seed: int) -> SimulationParameters | None:
        """Those to run this seed with; None: its own."""
        return self.parameters if seed == self.seed else None


def _server(bug: str) -> str:
    return {"": "the correct server", "all": "each planted bug"}.get(bug, f"the planted bug {bug}")


def load_source_run(path: Path) -> SourceRun:
    """A schedule's file, or a run's folder with what stands beside it.

    Raises UsageError, also for a run of any system but the one that the simulator runs.
    """
    file = path / "schedule.json" if path.is_dir() else path
    if not file.is_file():
        raise UsageError(f"{path}: there is no schedule; give a schedule.json, or the folder of a run")
    try:
        schedule = schedules.load(file)
    except ScheduleError as error:
        replayable = any(file.parent.glob("*/journal.jsonl"))  # such as a run of `explore --servers 2`
        remedy = f"`onethrone replay {shlex.quote(str(file.parent))}` repeats the run from its journals."
        raise UsageError(str(error), remedy=remedy if replayable else "") from None
    found = _beside(file.parent, schedule)
    if schedule.duration_s > DURATION_MAX_S:
        raise UsageError(
            f"{schedule.duration_s:g} s is longer than a simulated run may be",
            where=f"{file}: duration_s",
            remedy=f"Give a schedule of at most {DURATION_MAX_S:.0f} s.",
        )
    check_events(schedule, events_of(registry.create(registry.DEFAULT, None, Ensemble({}))), str(file))
    return msgspec.structs.replace(found, broken=broken_promises(file.with_name("results.json")) or ())


def _beside(folder: Path, schedule: Schedule) -> SourceRun:
    """What the best witness in the schedule's folder says of the run."""
    if (inputs := RunInputs.beside(folder)) is not None:
        seed, parameters = inputs.seed, inputs.parameters
        return SourceRun(
            schedule, seed, inputs.servers, inputs.settings, inputs.bug, parameters=parameters, of_a_run=True
        )
    if (folder / "plan.toml").is_file():
        return _of_plan(folder / "plan.toml", schedule)
    if (tested := run_op.system_under_test(folder)) is None:
        return SourceRun(schedule, servers=schedule.servers)
    if tested.system != registry.DEFAULT:
        raise _not_simulated(folder, tested.system, "--hosts", "HOSTS", "--system", "SYSTEM")
    return SourceRun(schedule, servers=schedule.servers, bug=tested.bug, of_a_run=True)


def _not_simulated(folder: Path, system: str, *options: str) -> UsageError:
    again = shlex.join(["onethrone", "run", "--schedule", str(folder), *options])
    return UsageError(
        f"this run tested {system}, and the simulator runs only Onethrone's own server",
        where=str(folder),
        remedy=f"Repeat its faults on hosts with `{again}`. To try them on our own server instead, "
        "copy schedule.json to another folder.",
    )


def _of_plan(path: Path, schedule: Schedule) -> SourceRun:
    """What a run on hosts was: its ensemble's settings, and its planted bug."""
    from onethrone.harness.plan import checks
    from onethrone.harness.plan import schema as plans
    from onethrone.harness.plan.file import read

    try:
        plan = read(path)
        system = plans.system_name(plan) if plan.hosts.systems else plan.system
        if system == registry.DEFAULT:  # to check another system's plan would load its plug-in
            plan = checks.check(
                plan if plan.system == system else plan.replace(system=system, system_settings=None), path
            )
    except UsageError as error:
        raise UsageError(
            error.message, remedy="Restore the run's plan, or give a copy of its schedule.json alone."
        ) from None
    if system != registry.DEFAULT:
        raise _not_simulated(path.parent, system)
    unsimulated = {
        "[bounds]": plan.bounds != plans.BoundsPlan(),
        "max_down": plan.nemesis.max_down,
        "never": plan.nemesis.never,
        "settle_s": plan.nemesis.settle_s,
    }
    left_out = tuple(name for name, is_set in unsimulated.items() if is_set)
    servers, settings = len(plans.host_names(plan)), ensembles.settings_from_plan(plan)
    return SourceRun(schedule, None, servers, settings, plan.ensemble.bug, of_a_run=True, left_out=left_out)


def broken_promises(path: Path) -> tuple[str, ...] | None:
    """The promises that a run's verdict says were broken; None where there is no verdict."""
    try:
        results = json.loads(files.read(path))["results"]
        broken = {name: result for name, result in results.items() if result.get("judged", True)}
        broken = {name: result for name, result in broken.items() if result.get("valid") is False}
        first = {name: min(v["time"] for v in result["violations"]) for name, result in broken.items()}
        return catalog.current_names(sorted(first, key=lambda name: (first[name], name)))
    except (OSError, *JSON_ERRORS, KeyError, TypeError, AttributeError):
        return None
