"""The keys that plug-ins add to plans (the extension point `plan_keys`).

In a file, such a key stands next to the core's. In memory, it is a `PlanPart` in the plan's `parts`. A plan never holds
a part that has its default value, so a table that is merely present does not switch its plug-in on.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Protocol

import msgspec

from onethrone.declarations.plan_keys import PlanKey
from onethrone.extension import ExtensionPoint, Parts, PluginError

PLAN_KEYS: ExtensionPoint[PlanKey] = ExtensionPoint("plan_keys")
FIELD = "parts"


class PlanPart(msgspec.Struct, frozen=True):
    """The base class for the type of a plan key. It has one field, which is named like the key and has a default:

    class AcmePart(PlanPart, frozen=True):
        acme: AcmeTable = AcmeTable()
    """

    def default_system(self) -> str | None:
        """Returns the system of a plan that has this part and names no system, or None for the usual default."""
        return None

    def tested(self) -> tuple[object, ...]:
        """Returns the values that must stay the same when a shrink or another series of runs is resumed."""
        return ()


class HasParts(Protocol):
    """A run's plan, a campaign's plan, or one of its targets."""

    @property
    def parts(self) -> Parts:
        """The values of the plug-ins' keys."""


def declared() -> dict[str, PlanKey]:
    """Returns the keys of all installed plug-ins, by name."""
    return {key.name: key for _, key in PLAN_KEYS.installed()}


def names_in(kind: type[msgspec.Struct]) -> list[str]:
    """Returns the plug-ins' keys that a table may have. A campaign's tables select theirs with a ClassVar `scope`."""
    if FIELD not in kind.__struct_fields__:
        return []
    scope = vars(kind).get("scope")
    allowed = [name for name, key in declared().items() if scope in (None, key.in_campaign)]
    return [name for name in allowed if name not in kind.__struct_fields__]


def owners(names: Iterable[str]) -> list[str]:
    """Returns the plug-ins that declare any of these keys."""
    wanted = set(names)
    return [plugin for plugin, key in PLAN_KEYS.installed() if key.name in wanted]


def upload_tables(document: Mapping[str, object]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yields each `PlanKey.upload_table` in a plan or a target, after its key's name. The document may be invalid."""
    for name, key in declared().items():
        entries = document.get(name)
        if key.upload_table and isinstance(entries, list):
            for entry in entries:
                if isinstance(entry, dict) and isinstance(table := entry.get(key.upload_table), dict):
                    yield name, table


def part_type(name: str) -> type[PlanPart]:
    """Imports the type of a plug-in's key. Raises PluginError unless exactly one plug-in declares it properly."""
    plugins = owners([name])
    if len(plugins) != 1:
        raise PluginError(f"exactly one plug-in must provide the plan key {name!r}, but these do: {plugins}")
    kind = declared()[name].load()
    if not issubclass(kind, PlanPart) or kind.__struct_fields__ != (name,):
        raise PluginError(f"the plug-in {plugins[0]!r} must load a PlanPart whose only field is {name!r}")
    return kind


def parts_in(parts: Parts) -> list[PlanPart]:
    """Returns a plan's parts in the order of their keys, so that equal plans are saved as equal files."""
    return sorted((part for part in parts if isinstance(part, PlanPart)), key=lambda part: part.__struct_fields__)


def values_in(parts: Parts) -> dict[str, Any]:
    """Maps each key that is set in these parts to its value."""
    return {name: value for part in parts_in(parts) for name, value in msgspec.structs.asdict(part).items()}


def tested_values(parts: Parts) -> tuple[object, ...]:
    """Returns each part's `tested` values. They are in the order of the plug-ins, on which saved hashes depend."""
    by_key = {part.__struct_fields__[0]: part for part in parts_in(parts)}
    return tuple(value for name in declared() if name in by_key for value in by_key[name].tested())


def value_in(parts: Parts, name: str) -> Any:
    """Returns the value of a plug-in's key, or its default if it is not set."""
    kind = part_type(name)
    return msgspec.structs.astuple(parts.get(kind) or kind())[0]


def with_values(parts: Parts, values: Mapping[str, object]) -> Parts:
    """Returns the parts with new values for some keys. None stands for a key's default."""
    for name, value in values.items():
        fields = {} if value is None else {name: value}
        parts = parts.including(part_type(name)(**fields))
    return Parts(*(part for part in parts if part != type(part)()))
