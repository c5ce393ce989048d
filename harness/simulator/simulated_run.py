"""What a simulated run is made of beside its seed, and how it ended."""

from __future__ import annotations

from dataclasses import dataclass, field
from operator import attrgetter
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.history import JSON_ERRORS, Op, describe_json_error, encode
from onethrone.checker.results import Valid
from onethrone.checker.verdict import Verdict
from onethrone.harness import UsageError
from onethrone.harness.common import files
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.systems.zookeeper.settings import ZooKeeperSettings
from onethrone.nemesis.schedule import SEED_MAX, SERVERS_MAX, SERVERS_MIN, Schedule

DURATION_S = 60.0
NAME = "simulated"
"""The name of every simulated run, and so of the folder that it is kept in."""


class SimulatorSettings(msgspec.Struct, frozen=True):
    """An ensemble's settings, those of a lab's by default."""

    tick_ms: int = 500
    init_limit: int = 4
    sync_limit: int = 2
    max_notification_interval_ms: int = 1000
    observers: int = 0
    """How many servers, the last ones, are observers."""
    duration_s: float = DURATION_S
    """The length of a schedule that is drawn."""
    groups: tuple[tuple[int, ...], ...] = ()
    """Hierarchical quorums: each group's sids, every participant in one of them; empty is majority quorums."""
    weights: dict[int, int] = {}
    """In hierarchical quorums: a server's weight, 1 where it is not named."""
    swarm: bool = True
    """Whether a seed whose schedule is drawn for the correct server may turn some of the servers into observers."""

    def of_servers(self) -> ZooKeeperSettings:
        """Those that a server on a host would be configured with."""
        return ZooKeeperSettings(self.tick_ms, self.init_limit, self.sync_limit, self.max_notification_interval_ms)


@dataclass(frozen=True)
class SimulatedRun:
    """How a simulated run ended."""

    seed: int
    servers: int
    bug: str
    parameters: SimulationParameters
    schedule: Schedule
    verdict: Verdict
    settings: SimulatorSettings
    """As they were: with the seed's own observers."""
    ops: list[Op] = field(repr=False)
    reached: dict[str, int]
    """Coverage marks that were reached, and how often."""
    failures: list[str]
    """Cores that raised, and disks that did not load."""
    seconds: float
    """Simulated."""
    messages: int
    """Delivered between servers."""
    steps: int
    """Of all cores."""

    def history(self) -> bytes:
        """The history file."""
        return b"".join(map(encode, self.ops))

    @property
    def valid(self) -> Valid:
        return self.verdict.valid

    @property
    def broken(self) -> list[str]:
        """The promises that were broken."""
        return self.verdict.broken


# `simulated.json`: what a simulated run is a function of, beside its schedule.

INPUTS = "simulated.json"


class RunInputs(msgspec.Struct, frozen=True):
    """The file `simulated.json` of a run's folder: what the run is a function of, beside its schedule; and its knobs,
    which follow from the seed, for people to read."""

    seed: int
    servers: int
    bug: str
    settings: SimulatorSettings
    parameters: SimulationParameters

    @staticmethod
    def beside(folder: Path) -> RunInputs | None:
        """Those of a run's folder; None where it is not a simulated run's."""
        file = folder / INPUTS
        try:
            inputs = msgspec.convert(with_current_keys(msgspec.json.decode(files.read(file))), RunInputs)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise UsageError(f"{file}: cannot be read: {error.strerror}") from None
        except JSON_ERRORS as error:
            raise UsageError(describe_json_error(error), where=str(file), remedy="Restore the run's file.") from None
        for key, (least, most) in _BOUNDS.items():
            number = attrgetter(key)(inputs)
            if not least <= number <= most:
                raise UsageError(
                    f"from {least} to {most}, not {number}", where=f"{file}: {key}", remedy="Restore the run's file."
                )
        branches = inputs.parameters.branches or ()
        times = [at for at, _ in branches]  # of two branches at one instant, the later one counts
        if times != sorted(times) or any(at < 0 or not 0 <= seed <= SEED_MAX for at, seed in branches):
            raise UsageError(
                f"times rise from 0 on, and seeds go from 0 to {SEED_MAX}",
                where=f"{file}: parameters.branches",
                remedy="Restore the run's file.",
            )
        return inputs


def with_current_keys(document: Any) -> Any:
    """Rename the key `knobs`, under which versions 0.1 and 0.2 saved the simulation parameters."""
    if isinstance(document, dict) and "knobs" in document:
        document.setdefault("parameters", document.pop("knobs"))
    return document


_BOUNDS = {
    "seed": (0, SEED_MAX),
    "servers": (SERVERS_MIN, SERVERS_MAX),
    "settings.tick_ms": (1, 60_000),
    "settings.init_limit": (1, 1000),
    "settings.sync_limit": (1, 1000),
    "settings.max_notification_interval_ms": (1, 3_600_000),
    "settings.observers": (0, 50),
    "settings.duration_s": (0, 86_400),
}
"""Those of the options, and of a plan's settings."""
