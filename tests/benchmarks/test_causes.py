"""Whether explanations blame the right faults, among others that have nothing to do with the failure.

Each smallest case of a planted bug that has a fault gets three more, generated from other schedules and put at random
times.  Where it still fails, the explanation should name a fault of the smallest case.

    python -m tests.benchmarks.test_causes [FIRST_SAMPLE [SAMPLES]]      prints the rate, and each wrong explanation
"""

from __future__ import annotations

import random
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from onethrone.harness.report.explanation import Explanation, explanation_of
from onethrone.harness.reproduce.shrink.case_file import SavedCase, load
from tests.support.generated_schedules import generate

CASES = Path(__file__).parents[1] / "bugs"
ADDED = 3


class Trial(NamedTuple):
    case: SavedCase
    number: int
    explanation: Explanation

    @property
    def hit(self) -> bool:
        """Whether the explanation names a fault of the smallest case."""
        needed = {fault.id for fault in self.case.schedule.faults}
        return any({part, part.partition("_")[0]} & needed for part in self.explanation.faults)  # f2_3 is a part of f2


def with_irrelevant_faults(case: SavedCase, number: int) -> SavedCase:
    """The case with faults of any type that begin during its fault phase, and end in time for its recovery."""
    rng, schedule = random.Random(f"{case.bug} {number}"), case.schedule
    generated = generate(rng.randrange(1 << 30), schedule.servers).faults
    timed = [fault for fault in generated if fault.for_s and not (fault.when or fault.until)]
    added = []
    for position, fault in enumerate(rng.sample(timed, ADDED)):
        for_s = min(fault.for_s or 0, (schedule.majority_at_s - schedule.warm_up_s) / 2)
        at_s = rng.uniform(schedule.warm_up_s, schedule.majority_at_s - for_s)
        added.append(replace(fault, id=f"x{position}", at_s=round(at_s, 3), for_s=max(0.01, for_s), after=""))
    faults = sorted([*schedule.faults, *added], key=lambda fault: fault.at_s)
    return replace(case, schedule=replace(schedule, faults=tuple(faults)))


def trials(numbers: range) -> Iterator[Trial]:
    """The samples in which the case still violates its guarantee, each with the report's opening explanation."""
    for case in map(load, sorted(CASES.glob("*.json"))):
        for number in numbers if case.schedule.faults else ():
            run = with_irrelevant_faults(case, number).run()
            if case.guarantee in run.violated and (explanation := explanation_of(run.ops, run.verdict)):
                yield Trial(case, number, explanation)


def summary(failing: list[Trial]) -> str:
    hits, most = sum(trial.hit for trial in failing), max(len(trial.explanation.faults) for trial in failing)
    share = hits / len(failing)
    return f"{hits} of {len(failing)} explanations ({share:.0%}) name a fault of the case; at most {most} faults"


@pytest.mark.benchmark
def test_four_of_five_explanations_name_a_fault_of_the_smallest_case() -> None:
    failing = list(trials(range(10)))
    print(summary(failing))
    assert sum(trial.hit for trial in failing) >= 0.8 * len(failing)


if __name__ == "__main__":
    first, count = (int(argument) for argument in [*sys.argv[1:], *("0", "10")[len(sys.argv) - 1 :]])
    results = list(trials(range(first, first + count)))
    for miss in (trial for trial in results if not trial.hit):
        print(f"{miss.case.bug}, sample {miss.number}: {miss.explanation}\n")
    print(summary(results))
