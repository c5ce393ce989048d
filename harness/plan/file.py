"""Reads and saves a run's plan file. All problems in an invalid file are reported at once."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import msgspec

from onethrone.harness import UsageError
from onethrone.harness.plan import (
    checks,
    key_files,
    keys,
    original_system,
    supplies,
    system_inputs,
    toml_document,
    trust,
)
from onethrone.harness.plan.schema import Plan
from onethrone.harness.plan.supplies import NO_SUPPLIES, Supplies
from onethrone.harness.plan.system_inputs import inputs_of
from onethrone.harness.plan.trust import NO_TRUST, Trust, UnsafeValue
from onethrone.harness.systems import notation, registry
from onethrone.harness.systems.interface import SystemSettings
from onethrone.harness.util.formats import toml
from onethrone.harness.util.formats.toml import KeyPath, Problem

_VOTERS = ("observers", "groups", "weights")


def read(path: Path) -> Plan:
    """Reads a plan as plain data, so it is safe for untrusted runs: nothing is imported or executed. Raises UsageError.

    The result is only for display.  To run a plan, use `load`.
    """
    problems: list[Problem] = []
    plan = toml_document.decode(toml_document.read(path, Plan), Plan, problems, as_data=True)
    toml.raise_problems(path, problems)
    return _with_paths(plan, path)


def seed_in(path: Path, file_format: str = "plan") -> int | None:
    """Returns the seed that a run's or a campaign's plan sets, or None if it sets none or cannot be read.

    A loaded plan cannot tell, because its default of 0 is also a valid seed.
    """
    try:
        seed = toml.read(path, file_format=file_format).get("seed")
    except UsageError:  # loading the plan reports this
        return None
    return seed if isinstance(seed, int) else None


def load(
    path: Path,
    trusted: Trust = NO_TRUST,
    *,
    of_run: bool = False,
    also: Iterable[UnsafeValue] = (),
    resumed: Path | None = None,
    releases: Iterable[str] = (),
    supplied: Supplies = NO_SUPPLIES,
) -> Plan:
    """Reads a plan in order to run it, and imports its plug-in. Raises UsageError. See `trust.admit` for the arguments.

    If every key can be decoded, the plan is returned without validation (`harness.plan.checks`), because command-line
    options may still change it. The files and secrets that a pack left out are taken from `supplied`.
    """
    problems: list[Problem] = []
    parsed = toml_document.read(path, Plan)
    admitted = trust.admit(path, parsed, trusted, of_run=of_run, also=also, resumed=resumed, releases=releases)
    admitted = supplies.completed_plan(admitted, path.parent, supplied)
    plan = toml_document.decode(admitted, Plan, problems)
    plan = plan.replace(parts=key_files.loaded(plan.parts, path.parent, problems))
    if problems:
        others = independent_problems(problems, checks.problems(plan))
        toml.raise_problems(
            path, [*problems, *(problem for problem in others if "hosts" in admitted or problem.key_path != ("hosts",))]
        )
    return _with_paths(plan, path)


def _with_paths(plan: Plan, path: Path) -> Plan:
    """Returns the plan with absolute paths for its schedule and SSH config, resolved from the plan file's folder."""
    here = path.resolve().parent

    def absolute(value: str) -> str:
        return str(here / value) if value else ""

    return plan.replace(
        hosts=msgspec.structs.replace(plan.hosts, ssh_config=absolute(plan.hosts.ssh_config)),
        nemesis=msgspec.structs.replace(plan.nemesis, schedule=absolute(plan.nemesis.schedule)),
        parts=key_files.with_paths(plan.parts, here),
    )


def save(plan: Plan, path: Path) -> None:
    """Writes a plan, and copies the files of its system and of the plug-ins' keys next to it.

    The plan is sealed, so it is trusted for this user from now on (`trust.write`). Raises OSError.
    """
    if notation.has_file_suffix(plan.system):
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
    plan = plan.replace(parts=key_files.with_copies(plan.parts, path.parent))
    trust.write(path, plan.to_toml())


def copy_system(system: str, settings: SystemSettings | None, folder: Path) -> str:
    """Copies a system file that decides its own hosts into `folder`, and returns the path of the copy.

    Any other system is returned unchanged. The copy is needed because such a file is often temporary, and because the
    user may edit its programs while they are being tested. Raises OSError.
    """
    if not registry.sets_hosts(system):
        return system
    folder.mkdir(parents=True, exist_ok=True)
    copy = folder.resolve() / Path(system).name
    values = msgspec.structs.asdict(settings or registry.load(system).Settings())
    _copy(Path(system), copy, values)
    inputs_of(system).export_secrets(Path(system), values)
    return str(copy)


def _copy(system: Path, target: Path, settings: dict[str, Any]) -> None:
    """Copies a system file and the files that it names to `target`, and records where the original is."""
    system_inputs.copy(system, target, settings)
    original_system.write_note(original_system.find_original(system, settings), target)


def independent_problems(unreadable: Iterable[Problem], others: Iterable[Problem]) -> Iterator[Problem]:
    """Yields the problems in `others` that are not just a consequence of the `unreadable` keys.

    A key that cannot be decoded keeps its default. For example, an invalid `[hosts] names` would also cause "no hosts".
    """
    bad_keys = [problem.key_path for problem in unreadable]
    for problem in others:
        if not any(_may_follow_from(problem.key_path, key) for key in bad_keys):
            yield problem


def _may_follow_from(key_path: KeyPath, key: KeyPath) -> bool:
    """Returns True if a problem at `key_path` may be caused only by the failure to decode `key`."""
    if key_path and key_path[0].startswith(f"{toml_document.TARGETS} ") and key_path[:1] == key[:1]:
        key_path, key = key_path[1:], key[1:]
    if key_path == key:
        return True
    if key_path and key_path[0] in keys.declared() and key[:1] in (key_path[:1], ("system",)):
        return True  # a plug-in checks its table as a whole, and against the system
    if key == ("system",) and key_path[:1] == ("limits",):
        return True  # it was checked against the default system, which has no limits
    is_hosts_key = key[:1] == ("hosts",)
    is_voters_key = key[:1] == ("ensemble",) and key[-1] in ("ensemble", *_VOTERS)
    if key_path == ("hosts",):
        return is_hosts_key
    if not key_path or (key_path[:1] == ("ensemble",) and key_path[-1] in _VOTERS):
        return is_hosts_key or is_voters_key
    return key_path == ("ensemble", "bug") and key == ("system",)
