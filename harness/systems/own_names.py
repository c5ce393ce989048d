"""Lets users give a setting under the name that the system itself uses for it (`SystemSettings.OWN_NAMES`).

The name "*" stands for every other key that has a dot. Such keys become lines of one setting, usually `config`.

>>> class Settings(SystemSettings, frozen=True):
...     OWN_NAMES = {"sync.replicas": "replicas", "*": "config"}
...     replicas: int = 1
...     config: str = ""
>>> translated({"sync.replicas": 2, "log.compress": True}, Settings())
{'replicas': 2, 'config': 'log.compress=true'}
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from onethrone.harness.systems.interface import SystemSettings

OTHER_KEYS = "*"


def translated(table: Mapping[str, Any], before: SystemSettings) -> dict[str, Any]:
    """Returns a table of settings with our name in place of each of the system's own names.

    Unknown keys without a dot stay as they are, so that decoding the table reports them. `before` has the settings
    that the table changes. Its lines are kept, unless the table replaces them.
    """
    names = before.OWN_NAMES
    if not names:
        return dict(table)
    result: dict[str, Any] = {}
    lines: dict[str, str] = {}
    for key, value in _flattened(table):
        if key in names and key != OTHER_KEYS:
            result[names[key]] = value
        elif "." in key and OTHER_KEYS in names:
            lines[key] = f"{key}={_as_text(value)}"
        else:
            result[key] = value
    if lines:
        setting = names[OTHER_KEYS]
        earlier = str(result.get(setting, getattr(before, setting))).splitlines()
        kept = [line for line in earlier if line.partition("=")[0].strip() not in lines]
        result[setting] = "\n".join([*kept, *lines.values()])
    return result


def _flattened(table: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yields each value with its dotted key, because TOML reads an unquoted `a.b = 1` as a nested table."""
    for key, value in table.items():
        if isinstance(value, Mapping) and value:
            yield from _flattened(value, f"{prefix}{key}.")
        else:
            yield prefix + key, value


def _as_text(value: object) -> str:
    if isinstance(value, list):
        return ",".join(map(_as_text, value))
    return str(value).lower() if isinstance(value, bool) else str(value)
