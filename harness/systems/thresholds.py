"""The thresholds among a system's settings, and how `--low-thresholds` lowers them.

A *threshold* is a whole number at which a system does something rare: it takes a snapshot, trims its log,
or splits a batch.  A short run never reaches the usual values.  So a system marks each one with the lowest value at
which it still works, as it marks its `timeouts`.

The rules:

1.  A default of 0 stands for no limit, or for the release's own.  It is lowered like any other.
2.  A threshold is not lowered if the user has set it, either directly or with an option in `flags` or `config`.
3.  Nor is it lowered if its lowest value contradicts the other settings, or if the release does not have it yet.

>>> class Raft(SystemSettings, frozen=True):
...     snapshot_count: Annotated[int, Threshold(lowest=20)] = 10_000
...     batch: Annotated[int, Threshold(lowest=2)] = 0
...     flags: str = ""
>>> lowered(Raft()), lowered(Raft(batch=8)), lowered(Raft(flags="--snapshot-count 500"))
({'snapshot_count': 20, 'batch': 2}, {'snapshot_count': 20}, {'batch': 2})
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Annotated

import msgspec

from onethrone.harness.systems import extra_options
from onethrone.harness.systems.interface import SystemSettings
from onethrone.harness.systems.packages.program_cache import version_key
from onethrone.harness.systems.timeouts import marks

Count = Annotated[int, msgspec.Meta(ge=0, le=10**9)]
"""The type of a built-in system's threshold. 0 stands for the release's own default."""


@dataclass(frozen=True)
class Threshold:
    """Marks a setting that `--low-thresholds` lowers, as in `batch: Annotated[int, Threshold(lowest=2)] = 64`.

    Attributes:
        lowest: A value that is reached after a few seconds of writes, and at which the system's guarantees still hold.
        since: The first release that has this threshold, to compare with the setting `version`.  Default: all.
    """

    lowest: int
    since: str = ""


def in_release(settings: SystemSettings) -> dict[str, Threshold]:
    """Returns the thresholds that exist in the selected release, by name. A non-numeric version has all of them."""
    version = str(getattr(settings, "version", "")).removeprefix("v")
    return {
        name: mark
        for name, mark in marks(settings, Threshold).items()
        if not version[:1].isdigit() or version_key(version) >= version_key(mark.since.removeprefix("v"))
    }


def lowered(settings: SystemSettings) -> dict[str, int]:
    """Returns the lowest value of each threshold that `--low-thresholds` may lower, by the setting's name."""
    defaults, values = type(settings)(), {}
    for name, mark in in_release(settings).items():
        own = getattr(settings, name)
        stays = own != getattr(defaults, name) or 0 < own <= mark.lowest or _is_extra_option(name, settings)
        if not stays and not msgspec.structs.replace(settings, **{name: mark.lowest}).problems():
            values[name] = mark.lowest
    return values


def are_known(settings: SystemSettings) -> bool:
    """Returns True if the settings give the servers' real thresholds, because `flags` and `config` override none."""
    return not any(_is_extra_option(name, settings) for name in marks(settings, Threshold))


def _is_extra_option(name: str, settings: SystemSettings) -> bool:
    """Returns True if `flags` or `config` mentions this setting's name, ignoring case, dashes and underscores."""
    options = " ".join(map(str, extra_options.recorded(settings).values()))
    return name.replace("_", "").lower() in re.sub("[_-]", "", options).lower()
