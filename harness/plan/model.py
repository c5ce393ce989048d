"""The record of a plan, and the plug-ins that it names. Code outside this package uses `harness.plan.schema`."""

from __future__ import annotations

import contextlib
from typing import Any

import msgspec

from onethrone.checker.model.schema import KnownLimit
from onethrone.extension import NO_PARTS, Parts, require
from onethrone.harness import UsageError
from onethrone.harness.plan import keys, system_inputs, toml_document
from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.plan.options import (
    DeadlinesPlan,
    EnsemblePlan,
    LimitsPlan,
    NemesisPlan,
    Seed,
    TimePlan,
    WorkloadPlan,
)
from onethrone.harness.plan.resolved import resolved_once
from onethrone.harness.systems import notation, registry
from onethrone.harness.systems.interface import SystemSettings
from onethrone.nemesis.extensions import plugins_naming
from onethrone.nemesis.limits import Limits


class Plan(msgspec.Struct, frozen=True, dict=True, forbid_unknown_fields=True):
    """A run, before it happens."""

    name: str = ""
    """The subfolder of the results in which the run is saved. Default: the system's name."""
    seed: Seed = 0
    """The random seed that generates the faults. Default: a new seed for each run, or 0 with a written schedule."""
    system: str = registry.DEFAULT
    """The system under test."""
    system_settings: SystemSettings | None = None
    """The system's own settings; None where all of them are its defaults."""
    guarantees: tuple[str, ...] | None = None
    """Custom guarantees to check, as FILE.py:NAME (`harness.plan.custom`)."""
    known_limits: tuple[KnownLimit, ...] | None = None
    """The gray failures, such as a one-way partition, that are known to cause an outage in this system. An outage
    during a listed failure is a warning, and does not fail the run."""
    fail_on: tuple[str, ...] | None = None
    """The codes of the warnings that fail a run, or "all"."""
    accept: tuple[str, ...] | None = None
    """The codes of the failures and warnings that are expected. They are listed, but the run can pass. "all" means
    every warning, and no failure."""
    plugins: tuple[str, ...] | None = None
    """Plug-ins to use even though nothing else in the plan names them, such as one that only adds a guarantee."""
    hosts: HostsPlan = HostsPlan()
    parts: Parts = NO_PARTS
    """The values of the keys that plug-ins add (`harness.plan.keys`)."""
    ensemble: EnsemblePlan = EnsemblePlan()
    time: TimePlan = TimePlan()
    nemesis: NemesisPlan = NemesisPlan()
    workload: WorkloadPlan = WorkloadPlan()
    deadlines: DeadlinesPlan = DeadlinesPlan()
    limits: LimitsPlan = LimitsPlan()

    def replace(self, **changes: Any) -> Plan:
        """Returns a copy of the plan with these top-level keys changed. They may be keys of plug-ins."""
        own = {key: value for key, value in changes.items() if key in self.__struct_fields__}
        others = {key: value for key, value in changes.items() if key not in own}
        own[keys.FIELD] = keys.with_values(own.get(keys.FIELD, self.parts), others)
        return msgspec.structs.replace(self, **own)

    def with_key(self, key: str, value: object) -> Plan:
        """Returns a copy of the plan with another value for a key such as "seed" or "nemesis.faults"."""
        table, _, name = key.rpartition(".")
        if not table:
            return self.replace(**{name: value})
        old = getattr(self, table) if table in self.__struct_fields__ else keys.value_in(self.parts, table)
        return self.replace(**{table: msgspec.structs.replace(old, **{name: value})})

    def limited(self, limits: Limits) -> Plan:
        """Returns the plan with these safety limits combined with its own. The result is never less strict."""
        both = Limits(self.nemesis.max_down, self.nemesis.never).combined(limits)
        return self.with_key("nemesis.max_down", both.max_down).with_key("nemesis.never", both.never)

    def to_toml(self) -> str:
        """Returns the plan as TOML text, including default values."""
        return toml_document.dumps(self)


@resolved_once
def named_plugins(plan: Plan) -> tuple[str, ...]:
    """Returns the plug-ins that the plan's keys name. Unlike `plugins_of`, this creates no system."""
    systems = [plan.system, *map(notation.name_in, plan.hosts.systems.values())]
    settings = msgspec.structs.asdict(plan.system_settings) if plan.system_settings else None
    with contextlib.suppress(UsageError):  # reported as a problem of the system
        systems += [nested.name for nested in system_inputs.nested_in(plan.system, settings)]
    names = [name for system in systems for name in registry.plugins_of(system)]
    names += [*keys.owners(keys.values_in(plan.parts)), *(plan.plugins or ())]
    names += plugins_naming(plan.nemesis.faults, plan.nemesis.scenarios or ())
    # `require` also removes duplicates, and gives the same order however the plan names them.
    return tuple(plugin.name for plugin in require(names))
