"""`simulated.json`: what a simulated run is a function of, beside its schedule."""

from __future__ import annotations

from operator import attrgetter
from pathlib import Path

import msgspec

from onethrone.checker.history import JSON_ERRORS, describe_json_error
from onethrone.harness import UsageError
from onethrone.harness.common import files
from onethrone.harness.simulator.knobs import Knobs
from onethrone.harness.simulator.simulated_run import SimulatorSettings
from onethrone.nemesis.schedule import SEED_MAX, SERVERS_MAX, SERVERS_MIN

INPUTS = "simulated.json"


class Inputs(msgspec.Struct, frozen=True):
    """The file `simulated.json` of a run's folder: what the run is a function of, beside its schedule; and its knobs,
    which follow from the seed, for people to read."""

    seed: int
    servers: int
    bug: str
    settings: SimulatorSettings
    knobs: Knobs

    @staticmethod
    def beside(folder: Path) -> Inputs | None:
        """Those of a run's folder; None where it is not a simulated run's."""
        file = folder / INPUTS
        try:
            inputs = msgspec.json.decode(files.read(file), type=Inputs)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise UsageError(f"{file}: cannot be read: {error.strerror}") from None
        except JSON_ERRORS as error:
            raise UsageError(describe_json_error(error), where=str(file), remedy="Restore the run's file.") from None
        for field, (least, most) in _BOUNDS.items():
            number = attrgetter(field)(inputs)
            if not least <= number <= most:
                raise UsageError(
                    f"from {least} to {most}, not {number}", where=f"{file}: {field}", remedy="Restore the run's file."
                )
        branches = inputs.knobs.branches or ()
        times = [at for at, _ in branches]  # of two branches at one instant, the later one counts
        if times != sorted(times) or any(at < 0 or not 0 <= seed <= SEED_MAX for at, seed in branches):
            raise UsageError(
                f"times rise from 0 on, and seeds go from 0 to {SEED_MAX}",
                where=f"{file}: knobs.branches",
                remedy="Restore the run's file.",
            )
        return inputs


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
