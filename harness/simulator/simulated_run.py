"""The settings and the result of a simulated run, and the file `simulated.json`, which holds its inputs."""

from __future__ import annotations

from dataclasses import dataclass, field
from operator import attrgetter
from pathlib import Path

import msgspec

from onethrone.checker.history import JSON_ERRORS, Op, describe_json_error, encode
from onethrone.checker.model.levels import NO_POLICY, WarningPolicy
from onethrone.checker.model.results import Valid
from onethrone.checker.verdict import Verdict
from onethrone.harness import UsageError
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.systems.zookeeper_protocol.settings import ZooKeeperSettings
from onethrone.harness.util.filesystem import files
from onethrone.nemesis import SEED_MAX
from onethrone.nemesis.schedule import SERVERS_MAX, SERVERS_MIN, Schedule

DURATION_S = 60.0
NAME = "simulated"
"""The name of every simulated run, and of its folder in the results."""


class SimulatorSettings(msgspec.Struct, frozen=True):
    """The configuration of a simulated cluster. The defaults are the same as in a lab."""

    tick_ms: int = 500
    init_limit: int = 4
    sync_limit: int = 2
    max_notification_interval_ms: int = 1000
    observers: int = 0
    """How many servers, the last ones, are observers."""
    duration_s: float = DURATION_S
    """The length of a generated schedule."""
    groups: tuple[tuple[int, ...], ...] = ()
    """For hierarchical quorums, the server ids in each group. Empty means majority quorums."""
    weights: dict[int, int] = {}
    """For hierarchical quorums, the weight of each server id. The default weight is 1."""
    swarm: bool = True
    """Whether a seed may turn some servers into observers, if it has no given schedule and no bug."""
    warning_policy: WarningPolicy | msgspec.UnsetType = msgspec.UNSET
    """Unset if it is empty, so that it is saved only with the runs that have one."""

    @property
    def policy(self) -> WarningPolicy:
        """The warnings that fail a run, and those that the user accepts."""
        return NO_POLICY if self.warning_policy is msgspec.UNSET else self.warning_policy

    def with_policy(self, policy: WarningPolicy) -> SimulatorSettings:
        """Returns a copy of the settings with this policy."""
        return msgspec.structs.replace(self, warning_policy=msgspec.UNSET if policy == NO_POLICY else policy)

    def server_settings(self) -> ZooKeeperSettings:
        """Returns the equivalent configuration for a server on a real host."""
        return ZooKeeperSettings(self.tick_ms, self.init_limit, self.sync_limit, self.max_notification_interval_ms)


@dataclass(frozen=True)
class SimulatedRun:
    """The inputs and the result of a finished run."""

    seed: int
    servers: int
    bug: str
    parameters: SimulationParameters
    schedule: Schedule
    """The schedule as it ran: without the faults that did not fit, and with the length of each wait."""
    verdict: Verdict
    settings: SimulatorSettings
    """The effective settings, including the observers that the seed chose."""
    ops: list[Op] = field(repr=False)
    failures: list[str]
    """One message for each server whose protocol code raised an exception or whose disk did not load."""
    seconds: float
    """The length of the run in simulated time."""
    messages: int
    """Number of messages delivered between servers."""

    def history(self) -> bytes:
        """Returns the contents of the run's `history.jsonl`."""
        return b"".join(map(encode, self.ops))

    @property
    def valid(self) -> Valid:
        """The verdict: True (passed), False (failed) or "unknown" (inconclusive)."""
        return self.verdict.valid

    @property
    def violated(self) -> list[str]:
        """The names of the guarantees that the run violated."""
        return self.verdict.violated


INPUTS = "simulated.json"


class RunInputs(msgspec.Struct, frozen=True):
    """The file `simulated.json`. Together with `schedule.json` it determines the run."""

    seed: int
    servers: int
    bug: str
    settings: SimulatorSettings
    parameters: SimulationParameters

    @staticmethod
    def load(folder: Path) -> RunInputs | None:
        """Read the inputs of a run folder; None if the run was not simulated. Raises UsageError for a bad file."""
        file = folder / INPUTS
        try:
            inputs = msgspec.convert(msgspec.json.decode(files.read_saved(file)), RunInputs, str_keys=True)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise UsageError(f"{file}: cannot be read: {error.strerror}") from None
        except JSON_ERRORS as error:
            raise UsageError(describe_json_error(error), where=str(file), remedy="Restore the original file.") from None
        for key, (low, high) in _VALID_RANGES.items():
            number = attrgetter(key)(inputs)
            if not low <= number <= high:
                raise UsageError(
                    f"must be between {low} and {high}, not {number}",
                    where=f"{file}: {key}",
                    remedy="Restore the original file.",
                )
        branches = inputs.parameters.branches or ()
        times = [at for at, _ in branches]  # of two branches at one instant, the later one counts
        if times != sorted(times) or any(at < 0 or not 0 <= seed <= SEED_MAX for at, seed in branches):
            raise UsageError(
                f"times must be ascending and not negative, and seeds must be between 0 and {SEED_MAX}",
                where=f"{file}: parameters.branches",
                remedy="Restore the original file.",
            )
        return inputs


_VALID_RANGES = {
    "seed": (0, SEED_MAX),
    "servers": (SERVERS_MIN, SERVERS_MAX),
    "settings.tick_ms": (1, 60_000),
    "settings.init_limit": (1, 1000),
    "settings.sync_limit": (1, 1000),
    "settings.max_notification_interval_ms": (1, 3_600_000),
    "settings.observers": (0, 50),
    "settings.duration_s": (0, 86_400),
}
"""The same ranges as for the command line and for plans."""
