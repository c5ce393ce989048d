"""The timeouts among a system's settings, and how `--speedup` divides them.

The model.  A system marks each setting that is a timeout, and gives the shortest value that it still keeps on a busy
machine.  A *speedup* divides them all by one factor, so they keep their proportions.  The system never learns of it: it
is created with other settings, and states the bounds that follow from those.

The rules:

1.  The fastest speedup is the one at which the first timeout reaches its shortest value.
2.  A timeout whose shortest value is a whole number stays a whole number, and is rounded down.
3.  What waits for TCP, a disk or a process that starts is no timeout in this sense.

>>> class Raft(SystemSettings, frozen=True):
...     heartbeat_ms: Annotated[int, Timeout(shortest=10)] = 250
...     election_s: Annotated[float, Timeout(shortest=0.1)] = 1.0
>>> fastest(Raft()), divided(Raft(), 4)
(10.0, Raft(heartbeat_ms=62, election_s=0.25))
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Annotated, TypeVar, get_args, get_origin

import msgspec

from onethrone.harness.common import toml
from onethrone.harness.systems.interface import SystemSettings

SPEEDUP_MAX = 1000
"""The range of the option ends here, too."""
Settings = TypeVar("Settings", bound=SystemSettings)
Mark = TypeVar("Mark")


@dataclass(frozen=True, eq=False)  # `Annotated` caches equal marks, and 1 must differ from 1.0
class Timeout:
    """Marks a setting that `--speedup` divides, as in `election_ms: Annotated[int, Timeout(shortest=100)] = 1000`.

    Attributes:
        shortest: The least value that the system accepts, and still keeps on a busy machine.  It is in the setting's
            own unit.  If it is an `int`, the divided setting is a whole number, too.
    """

    shortest: float


def marks(settings: SystemSettings, kind: type[Mark]) -> dict[str, Mark]:
    """The marks of this kind, by the name of their setting."""
    hints = toml.hints_of(type(settings), ranges=True)
    notes = {name: get_args(hint) for name, hint in hints.items() if get_origin(hint) is Annotated}
    return {name: note for name in notes for note in notes[name] if isinstance(note, kind)}


def shortest_values(settings: SystemSettings) -> dict[str, float]:
    """By the name of each timeout, its shortest value."""
    return {name: mark.shortest for name, mark in marks(settings, Timeout).items()}


def fastest(settings: SystemSettings) -> float:
    """The greatest speedup for these settings, with one decimal.  It is 1 if they have no timeouts."""
    values = ((getattr(settings, name), shortest) for name, shortest in shortest_values(settings).items())
    ratio = min((own / shortest if shortest < own < 1e12 else 1 for own, shortest in values), default=1)
    return math.floor(round(10 * min(ratio, SPEEDUP_MAX), 6)) / 10


def divided(settings: Settings, speedup: float) -> Settings:
    """The settings with their timeouts divided, by at most `fastest`."""
    if not speedup > 1 or (factor := min(speedup, fastest(settings))) == 1:
        return settings
    changes = {}
    for name, shortest in shortest_values(settings).items():
        own = getattr(settings, name)
        value = round(own / factor, 6)
        changes[name] = type(own)(math.floor(value) if isinstance(shortest, int) else value)
    return msgspec.structs.replace(settings, **changes)
