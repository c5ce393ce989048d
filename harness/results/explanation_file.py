"""`explained.json`, in the folder of a simulated run that failed: why it did, as far as other runs can show.

`harness.simulator.explain` writes it, and the report shows it.  All times are in nanoseconds of the run.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from onethrone.harness.common import files

FILE_NAME = "explained.json"
PASSING = "passing"
"""The folder of the nearest run that passes, within that of the run."""


class TurningPoint(msgspec.Struct, frozen=True):
    """When the failure became inevitable (`harness.simulator.explain`)."""

    promise: str
    seeds: int
    """How many seeds the run was continued under, from each point."""
    points: tuple[tuple[int, int], ...]
    """Time, and how many of the continuations from there broke the promise.  The last is the violation itself."""
    before: int
    """How many did from just before the step."""
    after: int
    at: int
    op: int
    """The step's index in the history."""
    step: str
    """A description of the step."""

    @property
    def inevitable_at(self) -> int:
        """The first point from which on every continuation failed.  It may come after the step."""
        escaped = max((at for at, failing in self.points if failing < self.seeds), default=-1)
        return min((at for at, _ in self.points if at > escaped), default=escaped)


class FirstDifference(msgspec.Struct, frozen=True):
    """The first difference from the nearest run that passes (`harness.simulator.explain`).

    Where a server reports nothing more on one side, there is no op.
    """

    passing: str
    """How that run differs in its inputs, as text."""
    server: str
    at: int
    """In the run in which it comes first."""
    op: int | None
    here: str
    other_op: int | None
    there: str


class Explanation(msgspec.Struct, frozen=True):
    """The file.  None: there is none within the runs that were made."""

    turning_point: TurningPoint | None
    difference: FirstDifference | None

    def describe(self) -> list[str]:
        """A line for each thing that is known."""
        lines = []
        point, difference = self.turning_point, self.difference
        if point is not None and point.after > point.before:
            certain = point.inevitable_at <= point.at
            lines += [
                f"{'inevitable' if certain else 'more likely'} from {point.at / 1e9:.3f} s on: {point.step}",
                f"  with the same faults to come, {point.before} of {point.seeds} other seeds failed before this "
                f"step, and {point.after} after it",
            ]
            if not certain:
                lines.append(f"inevitable by {point.inevitable_at / 1e9:.3f} s: from there on all of them failed")
        elif point is not None and point.before == point.seeds:
            lines.append(f"inevitable from the start: with these faults, {point.seeds} of {point.seeds} seeds failed")
        if difference is not None:
            lines.append(
                f"first difference from the run {difference.passing}, which passes, at {difference.at / 1e9:.3f} s:"
            )
            lines += [f"  here: {difference.here}", f"  there: {difference.there}"]
        return lines

    def write(self, folder: Path) -> None:
        """Raises OSError."""
        (folder / FILE_NAME).write_bytes(msgspec.json.format(msgspec.json.encode(self), indent=1) + b"\n")


def read(folder: Path) -> Explanation | None:
    """None where there is no such file, or a damaged one: a report can do without it."""
    return files.read_record(folder / FILE_NAME, Explanation)
