"""Translates the names in a file of release 0.5 to the current ones, as listed in `onethrone._old_names`.

A file is translated once, right after it is parsed. All later code, including the trust checks, sees only the current
names. Translation has two steps:

1. Keys are renamed or moved. Only keys at the listed paths change, so a user's own names are never touched.
2. Old names of guarantees, fault types and so on are replaced, but only at the keys that hold such names.

>>> plan = {"name": "cut-clients", "nemesis": {"kinds": ["kill", "cut-clients"]}}
>>> [str(rename) for rename in upgrade(plan, "plan")]
['nemesis.kinds is now nemesis.faults', 'cut-clients is now isolate-clients']
>>> plan
{'name': 'cut-clients', 'nemesis': {'faults': ['kill', 'isolate-clients']}}

It also knows which plug-ins a history of release 0.6 or earlier needs (`plugins_of_run`).

This module prints nothing. For the files that users write, `harness.util.formats.toml` prints the deprecation notice.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from onethrone import _old_names

KeyPath = tuple[str, ...]
"""The names of the tables, outermost first, and then the key. The second table of `[[targets]]` is "targets 2"."""
Table = dict[str, Any]

USER_FILE_KEYS = {
    "plan": _old_names.PLAN_KEYS,
    "campaign plan": _old_names.CAMPAIGN_PLAN_KEYS,
    "schedule": _old_names.SCHEDULE_KEYS,
    "system file": _old_names.SYSTEM_FILE_KEYS,
    "case": _old_names.CASE_KEYS,
}
"""The renamed keys of each format that users write."""

_RUN_KEYS: dict[str, tuple[str, object]] = {
    "lease": ("leases", None),
    "applications": ("applications", {}),
    "proxies": ("applications", []),
    "kubernetes": ("kubernetes", False),
    "imported": ("incidents", None),
}
"""Maps keys of the `run` op to the plug-in that now reads them, and to the value that means "not used"."""
_SETTING_KEYS = (
    "failsafe",
    "ineligible",
    "lossless_setting",
    "replicas_required",
    "rewind_setting",
    "untested_settings",
)
"""The keys of `replication` that say that a failover setting is on, and so has to be checked."""

PLUGIN_OF_OP = {"act": "leases", "lead": "leases", "want": "leases", "kubelet": "kubernetes", "voters": "kubernetes"}
"""Maps the ops that any history of release 0.6 could have to the plug-ins that now declare them."""
PLUGIN_OF_PLAN_KEY = {key: key for key in ("applications", "attach", "images", "kubernetes")} | {"packages": "pypi"}
"""Maps the keys that any plan of release 0.6 could have to the plug-ins that now declare them."""
PLUGIN_OF_ROUTED_CLIENT = "applications"
"""The plug-in that now checks client ops with `via`. In release 0.6, nothing in the `run` op announced them."""
PLUGIN_OF_OUTSIDE_CONTENDERS = "leases"
"""The plug-in that describes the runs which a campaign's journal of release 0.6 marks with `lease`."""
MOVED_GUARANTEES = frozenset(
    {
        "application-recovery",
        "application-writes",
        "failover",
        "fencing-tokens",
        "lease-expiry",
        "mutual-exclusion",
        "settings",
    }
)
"""The guarantees that moved to plug-ins. Any old history may list them as not enforced, without needing the plug-in."""
MARKER_KEYS = {"label": "leader_label", "Lease": "leader_lease"}
"""Maps values of `Replication.marker_type` to the keys under which histories have always had the marker's name."""

_NAME = re.compile(r"(?<![\w.:@/-])[\w-]+(?=(?:\.\d+)?(?:[\s,]|\Z))")
"""A name in a value such as "kill,pause" or "long-cut.2". It does not match in "host:NAME", "@ID" or "FILE.py".
"""


class Rename(NamedTuple):
    """An old name that was found in a document. For a value, each path has just the name."""

    old: KeyPath
    new: KeyPath
    is_key: bool = True

    def __str__(self) -> str:
        change = f"{dotted(self.old)} is now {dotted(self.new)}"
        advice = _old_names.ADVICE.get(dotted(self.old))
        return f"{change} ({advice})" if advice else change


class BothNames(ValueError):
    """A document has both the old and the new name of a key."""

    def __init__(self, rename: Rename) -> None:
        super().__init__(f"{dotted(rename.old)} is the old name of {dotted(rename.new)}, which is also set; remove one")
        self.rename = rename


def dotted(path: KeyPath) -> str:
    """Returns a path as the table of old names writes it: with dots, and without positions in arrays."""
    return ".".join(part.partition(" ")[0] for part in path)


def upgrade(document: Table, file_format: str) -> list[Rename]:
    """Translates a parsed document in place.

    Args:
        document: Parsed TOML or JSON. It does not have to be valid.
        file_format: A key of `USER_FILE_KEYS`, or "run op" or "nemesis op" for the value of an op of a history.

    Returns:
        The old names that the document had, in the order in which they were replaced.

    Raises:
        BothNames: The document has both names of a key.
    """
    keys = USER_FILE_KEYS.get(file_format, {})
    return [*_rename_keys(document, keys, keys), *_rename_values(document, _old_names.PLACES.get(file_format, {}))]


def upgrade_saved(text: bytes, file_name: str) -> bytes:
    """Returns the JSON of a file that Onethrone saved, or of one line of it, with the current names.

    Text that has no old names, or is corrupt, is returned unchanged. The caller's decoder reports what is wrong.
    """
    all_keys = _old_names.RESULT_KEYS.get(file_name)
    if all_keys is None:
        return text
    # Searching the text is much faster than walking the document, and `onethrone serve` reads thousands of files.
    keys = {old: new for old, new in all_keys.items() if _has_key(text, old.rpartition(".")[2])}
    places = _old_names.PLACES["saved"] | _old_names.PLACES.get(file_name, {})
    places = {path: names for path, names in places.items() if any(f'"{old}'.encode() in text for old in names)}
    if not keys and not places:
        return text
    try:
        document = json.loads(text)
        renames = [*_rename_keys(document, keys, all_keys), *_rename_values(document, places)]
        return json.dumps(document).encode() if renames else text
    except (ValueError, RecursionError):
        return text


def plugins_of_run(run: Mapping[str, Any]) -> set[str]:
    """Returns the plug-ins whose keys the value of a `run` op has. Up to release 0.6, a history did not name them.

    They are needed even if the history names only other plug-ins, or it could pass without their checks.

    >>> plugins_of_run({"kubernetes": True, "applications": {}})
    {'kubernetes'}
    """
    plugins = {plugin for key, (plugin, unset) in _RUN_KEYS.items() if run.get(key) not in (None, unset)}
    ensemble = run.get("ensemble")
    entries = ensemble.values() if isinstance(ensemble, dict) else ()
    if run.get("plugins") is None and any(
        isinstance(entry, dict) and entry.get("role") == "candidate" for entry in entries
    ):
        plugins.add("leases")
    if isinstance(replication := run.get("replication"), dict):
        if any(map(replication.get, MARKER_KEYS.values())):
            plugins.add("kubernetes")
        if any(map(replication.get, _SETTING_KEYS)):
            plugins.add("failover_settings")
    return plugins


def with_marker_fields(run: Table) -> Table:
    """Returns the value of a `run` op with the fields of `Replication` in place of the `MARKER_KEYS`."""
    if not isinstance(run.get("replication"), dict):
        return run
    replication = dict(run["replication"])
    for marker_type, key in MARKER_KEYS.items():
        if name := replication.pop(key, None):
            replication = {"marker_type": marker_type, "marker_name": name} | replication
    return run | {"replication": replication}


def _has_key(text: bytes, key: str) -> bool:
    """Returns whether JSON text may have this key. Some libraries print a space before the colon."""
    quoted = f'"{key}"'.encode()
    return quoted in text and re.search(re.escape(quoted) + rb"\s*:", text) is not None


def with_new_names(text: str, names: Mapping[str, str]) -> str:
    """Replaces the old names in a value, which may be a list with commas.

    >>> with_new_names("kill, cut-clients, host:cut-clients", {"cut-clients": "isolate-clients"})
    'kill, isolate-clients, host:cut-clients'
    """
    return _NAME.sub(lambda match: names.get(match[0], match[0]), text)


def renames_in(text: str, names: Mapping[str, str]) -> list[Rename]:
    """Returns what `with_new_names` would replace."""
    return [Rename((old,), (names[old],), is_key=False) for old in _NAME.findall(text) if old in names]


PLAN_KEYS_BEFORE_0_4 = ("lab", "outside", "lease_s", "mixes", "fail_on_complaints")
"""The keys by which we recognize a plan that is too old to be read."""


def drop_unused_tables(plan: dict[str, Any]) -> None:
    """Removes the empty `[attach]` that releases up to 0.6 wrote into every plan, so that those need no plug-in."""
    table = plan.get("attach")
    if isinstance(table, dict) and table == dict.fromkeys(("unit", "container", "pid_file", "start", "log"), ""):
        del plan["attach"]


def old_name(name: str, names: Mapping[str, str]) -> str:
    """Returns what release 0.5 called something. A name that has not changed is returned as it is."""
    return next((old for old, new in names.items() if new == name), name)


def as_written(path: KeyPath, renames: Sequence[Rename]) -> KeyPath:
    """Returns the path that a key had before `upgrade` made these renames."""
    for old, new, is_key in reversed(renames):
        if not is_key or len(path) < len(new):
            continue
        last = len(new) - 1
        name, space, position = path[last].partition(" ")
        if (*path[:last], name) == new:
            path = (*old[:-1], old[-1] + space + position, *path[last + 1 :])
    return path


# ---- keys ------------------------------------------------------------------------------------------------------------


def _rename_keys(document: Any, keys: Mapping[str, str], all_keys: Mapping[str, str]) -> Iterator[Rename]:
    """Renames the document's old `keys` in place, and yields each rename. `all_keys` is the format's full table."""
    # The longest paths go first, while the tables above them still have their old names.
    for old_path in sorted(keys, key=lambda path: -path.count(".")):
        old, new = old_path.split("."), keys[old_path].split(".")
        depth = _shared_depth(old, new, all_keys)
        for at, table in _tables_at(document, old[:depth]):
            rename = Rename((*at, *old[depth:]), (*at, *new[depth:]))
            if _move(table, old[depth:], new[depth:], rename):
                yield rename


def _shared_depth(old: Sequence[str], new: Sequence[str], keys: Mapping[str, str]) -> int:
    """Returns how many tables lie above both paths. A table that is renamed as a whole counts as the same table."""
    depth = 0
    while depth < min(len(old), len(new)) - 1:
        renamed_table = keys.get(".".join(old[: depth + 1]), "").rpartition(".")[2]
        if new[depth] not in (old[depth], renamed_table):
            break
        depth += 1
    return depth


def _move(table: Table, old: Sequence[str], new: Sequence[str], rename: Rename) -> bool:
    """Moves a value from one path below `table` to another. Returns False if there is no such value."""
    source: Any = table
    for name in old[:-1]:
        source = source.get(name)
        if not isinstance(source, dict):
            return False
    if old[-1] not in source:
        return False
    target = table
    for name in new[:-1]:
        target = target.setdefault(name, {})
        if not isinstance(target, dict):
            raise BothNames(rename)
    if new[-1] in target:
        raise BothNames(rename)
    if source is target:
        _rename_in_place(source, old[-1], new[-1])
    else:
        target[new[-1]] = source.pop(old[-1])
        if not source and len(old) == 2:
            del table[old[0]]
    return True


def _rename_in_place(table: Table, old: str, new: str) -> None:
    """Renames a key without changing its position, because some tables are displayed in their stored order."""
    items = [(new if key == old else key, value) for key, value in table.items()]
    table.clear()
    table.update(items)


# ---- values ----------------------------------------------------------------------------------------------------------


def _rename_values(document: Any, places: Mapping[str, Mapping[str, str]]) -> Iterator[Rename]:
    """Replaces old names in place at each dotted path in `places`, and yields each rename."""
    for place, names in places.items():
        *parents, last = place.split(".")
        for at, table in _tables_at(document, parents):
            if last == "{}":
                yield from _rename_named_keys(table, at, names)
            else:
                for key in _matching_keys(table, last):
                    yield from _rename_strings(table, key, names)


def _rename_strings(table: Table, key: str, names: Mapping[str, str]) -> Iterator[Rename]:
    """Translates the strings that a key holds: one string, those of a list, or those in the branches of a condition."""
    pending: list[tuple[Any, str | int]] = [(table, key)]
    for container, index in pending:
        value = container[index]
        if isinstance(value, str):
            yield from renames_in(value, names)
            container[index] = with_new_names(value, names)
        elif isinstance(value, list):
            pending += [(value, position) for position in range(len(value))]
        elif _is_conditional(value):
            pending += [(value, branch) for branch in ("then", "else") if branch in value]


def _rename_named_keys(table: Table, at: KeyPath, names: Mapping[str, str]) -> Iterator[Rename]:
    """Renames the keys of a table that are old names, and yields each rename. `at` is the table's path."""
    for old in [key for key in table if key in names]:
        rename = Rename((*at, old), (*at, names[old]))
        _move(table, [old], [names[old]], rename)
        yield rename


# ---- finding tables --------------------------------------------------------------------------------------------------


def _tables_at(document: Any, path: Sequence[str]) -> list[tuple[KeyPath, Table]]:
    """Returns the tables that match a path with wildcards, each with its actual path."""
    tables: list[tuple[KeyPath, Table]] = [((), document)] if isinstance(document, dict) else []
    for part in path:
        if part == "**":
            for at, table in tables:  # the list grows while we loop, until it has every table below
                tables += [found for key in table if key != "settings" for found in _tables_in(table, key, at)]
        else:
            tables = [
                found
                for at, table in tables
                for key in _matching_keys(table, part)
                for found in _tables_in(table, key, at)
            ]
    return tables


def _matching_keys(table: Table, part: str) -> list[str]:
    """Returns the table's keys that match one part of a path: all keys for "*", or else that key if it exists."""
    if part == "*":
        return list(table)
    return [part] if part in table else []


def _tables_in(table: Table, key: str, at: KeyPath) -> Iterator[tuple[KeyPath, Table]]:
    """Yields the tables that a key holds: one table, those of an array, or those in the branches of a condition."""
    pending = [(key, table[key])]
    for name, value in pending:  # no recursion, because a hostile file may be nested a thousand deep
        if isinstance(value, list):
            pending += [(f"{key} {position}", item) for position, item in enumerate(value, 1)]
        elif _is_conditional(value):
            pending += [(name, value.get(branch)) for branch in ("then", "else")]
        elif isinstance(value, dict):
            yield (*at, name), value


def _is_conditional(value: Any) -> bool:
    """Returns whether this is a system file's `{when = ..., then = ..., else = ...}`."""
    return isinstance(value, dict) and "when" in value and "then" in value
