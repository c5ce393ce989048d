"""Drawn schedules for tests that need no system."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

from onethrone.nemesis import storm
from onethrone.nemesis.faults import default_kinds
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.script import Context


def draw(
    seed: int,
    servers: int,
    duration_s: float = 60.0,
    *,
    kinds: Collection[str] = (),
    chosen: Sequence[str] = (),
    **context: Any,
) -> Schedule:
    """A storm of these kinds, or of the default ones.  `context` has further fields of `Context`."""
    cluster = Context(servers, kinds or default_kinds(), **context)
    return storm.draw(seed, cluster, duration_s, chosen=chosen, chosen_kinds=kinds)
