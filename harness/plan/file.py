"""Reads and saves the file of a run's plan.  A bad file is refused with all of its problems at once."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import msgspec

from onethrone.harness.common import toml
from onethrone.harness.common.toml import KeyPath, Problem
from onethrone.harness.plan import checks, originals, supplies, toml_document, trust
from onethrone.harness.plan.schema import Plan
from onethrone.harness.plan.supplies import NO_SUPPLIES, Supplies
from onethrone.harness.plan.trust import NO_TRUST, Trust, UnsafeValue
from onethrone.harness.systems import notation, registry
from onethrone.harness.systems.compose import file as compose_file
from onethrone.harness.systems.interface import SystemSettings
from onethrone.harness.systems.lease import file as system_file
from onethrone.harness.systems.toml_system import schema

_VOTERS = ("observers", "groups", "weights")


def read(path: Path) -> Plan:
    """Read a plan as data, whoever wrote it: nothing is imported or executed.  Raises UsageError.

    The result is only for display.  To run a plan, use `load`.
    """
    problems: list[Problem] = []
    plan = toml_document.decode(toml_document.read(path, Plan), Plan, problems, as_data=True)
    toml.refuse(path, problems)
    return _with_paths(plan, path)


def load(
    path: Path,
    trusted: Trust = NO_TRUST,
    *,
    of_run: bool = False,
    also: Iterable[UnsafeValue] = (),
    resumed: Path | None = None,
    supplied: Supplies = NO_SUPPLIES,
) -> Plan:
    """Read a plan to run it, and import its plug-in.  Raises UsageError; see `trust.admit` for the arguments.

    A plan of which every key could be read is not checked yet (`harness.plan.checks`): options of the command line may
    still change it.  The plan of a pack is completed with what is `supplied`.
    """
    problems: list[Problem] = []
    parsed = toml_document.read(path, Plan)
    admitted = trust.admit(path, parsed, trusted, of_run=of_run, also=also, resumed=resumed)
    admitted = supplies.completed_plan(admitted, path.parent, supplied)
    plan = toml_document.decode(admitted, Plan, problems)
    if problems:
        others = independent(problems, checks.problems(plan))
        toml.refuse(
            path, [*problems, *(problem for problem in others if "hosts" in admitted or problem.key_path != ("hosts",))]
        )
    return _with_paths(plan, path)


def _with_paths(plan: Plan, path: Path) -> Plan:
    """A relative schedule or SSH config is relative to the plan's own folder."""
    here = path.resolve().parent

    def beside(value: str) -> str:
        return str(here / value) if value else ""

    return plan.replace(
        hosts=msgspec.structs.replace(plan.hosts, ssh_config=beside(plan.hosts.ssh_config)),
        nemesis=msgspec.structs.replace(plan.nemesis, schedule=beside(plan.nemesis.schedule)),
    )


def save(plan: Plan, path: Path) -> None:
    """Write a plan.  A file that describes its system is copied beside it, so that their folder is all that it needs.

    The plan counts as this user's own from now on (`trust.write`).  Raises OSError.
    """
    if plan.system.endswith(notation.FILES):
        copy = path.parent / Path(plan.system).name
        settings = plan.system_settings or registry.load(plan.system).Settings()
        if not (copy.exists() and copy.samefile(plan.system)):
            _copy(Path(plan.system), copy, msgspec.structs.asdict(settings))
        names = {plan.system: copy.name}  # single hosts may run another release of it
        by_host = {
            host: notation.with_files(text, lambda name: names.get(name, name))
            for host, text in plan.hosts.systems.items()
        }
        hosts = msgspec.structs.replace(plan.hosts, systems=by_host)
        plan = plan.replace(system=copy.name, system_settings=settings, hosts=hosts)
    trust.write(path, plan.to_toml())


def own_copy(system: str, settings: SystemSettings | None, folder: Path) -> str:
    """Copy a lease's file or a Compose system into a folder, and return the copy.  Any other system stays.

    The file of `--candidate` is gone when the command ends, and you may edit a candidate while it is being tested.
    Raises OSError.
    """
    if not (registry.is_lease(system) or registry.is_compose(system)):
        return system
    folder.mkdir(parents=True, exist_ok=True)
    copy = folder.resolve() / Path(system).name
    values = msgspec.structs.asdict(settings or registry.load(system).Settings())
    _copy(Path(system), copy, values)
    if compose := schema.compose_file_of(Path(system), values):
        compose_file.hand_down(compose_file.read(compose))
    return str(copy)


def _copy(system: Path, target: Path, settings: dict[str, Any]) -> None:
    system_file.copy(system, target, settings)
    originals.note(originals.of(system, settings), target)


def independent(unreadable: Iterable[Problem], others: Iterable[Problem]) -> Iterator[Problem]:
    """Those of the `others` that do not merely follow from keys that could not be read.

    Such a key counts as not given, so a check may miss it: without a readable `[hosts] names` there are no hosts.
    """
    bad_keys = [problem.key_path for problem in unreadable]
    for problem in others:
        if not any(_may_follow_from(problem.key_path, key) for key in bad_keys):
            yield problem


def _may_follow_from(key_path: KeyPath, key: KeyPath) -> bool:
    """Whether a problem at this key path may come from this key alone."""
    if key_path and key_path[0].startswith(f"{toml_document.TARGETS} ") and key_path[:1] == key[:1]:
        key_path, key = key_path[1:], key[1:]
    if key_path == key:
        return True
    of_hosts = key[:1] == ("hosts",)
    of_voters = key[:1] == ("ensemble",) and key[-1] in ("ensemble", *_VOTERS)
    if key_path == ("hosts",):
        return of_hosts
    if not key_path or (key_path[:1] == ("ensemble",) and key_path[-1] in _VOTERS):
        return of_hosts or of_voters
    return key_path == ("ensemble", "bug") and key == ("system",)
