"""A schedule that is written in Python: a list of faults, or a dict, with defaults for all but the faults' own keys.

The keys are those of a schedule file (`nemesis.schedule`).  What is left out is filled in:

1.  A fault's `id` is its position: f1, f2, ...
2.  A fault without `at_s` starts a second after the one before it has ended, once the cluster has converged.  After a
    permanent fault it starts a second after that one's start.
3.  A fault with `until` and without `for_s` is held for at least a second.  With neither it is permanent, as in a file.
4.  The storm ends a second after its last fault.  Each recovery phase lasts a second, and then until the cluster has
    converged, unless all phases are given.

>>> kill = {"kind": "kill", "targets": "leader", "until": "converged"}
>>> schedule = complete([kill, kill], servers=3, seed=0)
>>> [(fault.id, fault.at_s, fault.for_s, fault.after) for fault in schedule.faults], schedule.majority_at_s
([('f1', 1.0, 1.0, ''), ('f2', 3.0, 1.0, 'converged')], 5.0)
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import msgspec

from onethrone.harness import UsageError
from onethrone.harness.common import files
from onethrone.nemesis import schedule as schedules
from onethrone.nemesis.faults import CONVERGED, Fault
from onethrone.nemesis.schedule import Schedule

FILE_NAME = "written-schedule.json"
"""The name of the temporary file in which a run finds such a schedule."""

ScheduleData = Sequence[Mapping[str, Any]] | Mapping[str, Any]

STEP_S = 1.0
_PHASES = ("majority_at_s", "everyone_at_s", "duration_s")


def complete(data: ScheduleData, servers: int, seed: int) -> Schedule:
    """The schedule of this data.  `servers` and `seed` are defaults.  Raises UsageError, naming the fault and key."""
    document = dict(data) if isinstance(data, Mapping) else {"faults": data}
    if not isinstance(document.get("faults"), list | tuple):
        raise UsageError('needs a list of faults, or a dict with such a list as "faults"', where="schedule")
    faults, first_s, end_s = _timed(document["faults"])
    defaults: dict[str, Any] = {
        "schema": schedules.SCHEMA,
        "seed": seed,
        "servers": max(servers, schedules.SERVERS_MIN),
    }
    defaults |= {"calm_s": min(first_s, STEP_S)}
    for phase in _PHASES:
        given = document.get(phase)
        defaults[phase] = end_s = given if isinstance(given, int | float) else round(end_s + STEP_S, 9)
    defaults |= {} if document.keys() >= {*_PHASES} else {"until": CONVERGED}
    try:
        return schedules.parse(json.dumps(defaults | document | {"faults": faults}))
    except schedules.ScheduleError as error:
        raise UsageError(str(error)) from None
    except (TypeError, ValueError):
        raise UsageError("it can hold only dicts, lists, texts and numbers", where="schedule") from None


def as_file(data: ScheduleData, servers: int, seed: int, resources: ExitStack) -> Path:
    """The same schedule as a file, which exists until `resources` is closed."""
    schedule = complete(data, servers, seed)
    file = resources.enter_context(files.temporary_folder()) / FILE_NAME
    schedule.save(file)
    return file


def _timed(records: Sequence[object]) -> tuple[list[object], float, float]:
    """The faults with their defaults, when the first starts, and when the storm's last step is."""
    faults: list[object] = []
    starts_s: list[float] = []
    previous_s = end_s = 0.0
    for position, record in enumerate(records, 1):
        if not isinstance(record, Mapping):  # `parse` reports it
            faults.append(record)
            continue
        defaults: dict[str, Any] = {"id": f"f{position}", "at_s": round(previous_s + STEP_S, 9)}
        defaults |= {"after": CONVERGED} if faults and "at_s" not in record else {}
        defaults |= {"for_s": STEP_S} if record.get("until") else {}
        faults.append(filled := defaults | dict(record))
        start_s, previous_s = _span_s(filled)
        starts_s.append(start_s)
        end_s = max(end_s, previous_s)
    return faults, min(starts_s, default=STEP_S), max(end_s, STEP_S)


def _span_s(record: Mapping[str, Any]) -> tuple[float, float]:
    """When a fault starts, and when it ends; for a permanent one, its latest start."""
    timing = {key: record[key] for key in ("at_s", "for_s", "when") if key in record}
    try:
        fault = msgspec.convert({"id": "", "kind": ""} | timing, Fault)
    except (msgspec.ValidationError, UnicodeEncodeError):  # `parse` reports it
        return 0.0, 0.0
    return fault.at_s, fault.latest_s + (fault.for_s or 0.0)
