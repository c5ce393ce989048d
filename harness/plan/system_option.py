"""Applies the option --system, whose notation `harness.systems.notation` defines, to a plan."""

from __future__ import annotations

import functools
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec

from onethrone.harness import Option, Text, UsageError
from onethrone.harness.plan.schema import Plan
from onethrone.harness.plan.settings import with_settings
from onethrone.harness.systems import notation, registry
from onethrone.harness.systems.notation import EnsembleSpec, SystemSpec

OPTION = Option("system")


def apply(plan: Plan, text: str, where: Text = OPTION) -> Plan:
    """Returns the plan with the system (or mixed cluster) that a --system value names. Raises UsageError."""
    registry.refuse_unsupported(text)
    with _in_option(text, where):
        ensemble = notation.parse_ensemble(text)
    return with_ensemble(plan, ensemble, where)


def ensembles(text: str) -> list[EnsembleSpec]:
    """Parses a --system value that may list several clusters to test, such as "etcd,zookeeper". Raises UsageError."""
    with _in_option(text):
        return notation.parse_ensembles(text)


def with_ensemble(plan: Plan, ensemble: EnsembleSpec, where: Text = OPTION) -> Plan:
    """Returns the plan with the systems of `ensemble`. Settings that the new system also has keep their values."""
    name, version, changes = ensemble.default or SystemSpec(plan.system)
    absolute = functools.partial(registry.absolute, folder=Path())
    with _in_option(str(ensemble), where):
        if changes and "=" not in changes[0] and not registry.file_of(name) and name not in registry.names():
            raise registry.no_such_system(str(ensemble.default))  # its slash belongs to a path, or to an image
        name = absolute(name)
        for system in ensemble.by_host.values():
            registry.load(notation.name_in(system))
        settings = registry.convert_settings(plan.system_settings, name)
        if version:
            settings = registry.with_version(settings, name, version)
    by_host = {host: notation.with_files(text, absolute) for host, text in ensemble.by_host.items()}
    by_host = by_host if ensemble.default else plan.hosts.systems | by_host
    hosts = msgspec.structs.replace(plan.hosts, systems=by_host)
    return with_settings(plan.replace(system=name, system_settings=settings, hosts=hosts), changes, where or name)


@contextmanager
def _in_option(text: str, where: Text = OPTION) -> Iterator[None]:
    """Adds `where` (an option) as the location of a UsageError in the block, unless `text` is a file's name."""
    try:
        yield
    except UsageError as error:
        raise UsageError(error.text, where="" if notation.is_file(text) else where) from None
