"""What the plug-in that loads a system's file can offer to "applications", under its own name."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import NamedTuple

from onethrone.harness.plan.schema import Plan


class PublishedPorts(NamedTuple):
    """Lets users name an application by the `localhost:PORT` at which they normally reach it."""

    of: Callable[[Plan], Mapping[int, str]]
    """Maps each port that a plan's system would publish to "SERVICE:PORT" in the lab. Raises UsageError."""
