"""Reads lines with a system's `LogFormat`, as the log of one server."""

from __future__ import annotations

from dataclasses import replace

from onethrone.harness.systems import registry
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.logs.log_formats import ServerNames, Symptom
from onethrone.harness.systems.reports import HostTime, ServerReport, StateReport

Item = ServerReport | Symptom | ServerNames


def read(system: str, *lines: str, identity: str = "me", cut: bool = False) -> list[Item]:
    """With `cut`, the end of the last line may be missing."""
    reader, at, items = registry.log_format(system).reader(identity), HostTime(wall_ns=0), list[Item]()
    for number, line in enumerate(lines, 1):
        record = replace(parse_record(line), maybe_cut=cut and number == len(lines))
        at = HostTime(wall_ns=record.time.ns) if record.time else at
        items += reader.read(record, at)
    return items


def states(items: list[Item]) -> list[tuple[str, str | None, int | None, bool | None]]:
    return [(item.role, item.leader, item.epoch, item.established) for item in items if isinstance(item, StateReport)]


def symptoms(items: list[Item]) -> list[tuple[str, str | float | None]]:
    """The kind of each symptom, with its peer or its duration."""
    signs = (item for item in items if isinstance(item, Symptom))
    return [(sign.kind, sign.peer or sign.duration_s) for sign in signs if sign.kind != "led-before"]


def names(items: list[Item]) -> list[ServerNames]:
    return [item for item in items if isinstance(item, ServerNames)]
