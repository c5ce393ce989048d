"""Which scenarios a run has reached (docs/checking.md, "Scenarios").  That changes no verdict.

The model.  A scenario is a short sequence of faults with a point, such as a restart that falls within an election.
Its faults may all take effect and still miss that point.  The op `run` lists the *signs* of each scenario, and each
nemesis op names its *occurrence*, such as "stale-voter.3".

The rules:

1.  An occurrence is reached if the history shows all of its signs (`checker.signs`).
2.  Only its own verified faults count.  Without any, it is not reached.
3.  A sign that this version does not know is never shown.

Example: a voter is killed, and is back only after the next leader was elected.  That was tried, and not reached.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from typing import Annotated

import msgspec

from onethrone.checker.facts.faults import Fault
from onethrone.checker.facts.table import Table
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.signs import SIGNS, Occurrence

_Count = Annotated[int, msgspec.Meta(ge=0, le=1 << 53)]


class Reach(msgspec.Struct, frozen=True):
    """How often a scenario was tried and reached, in one run or in many."""

    tried: _Count = 0
    reached: _Count = 0
    lacked: str = ""
    """A sign that a try did not show."""
    impossible: str = ""
    """Why no run could draw it, which says what would make it possible."""

    def __add__(self, other: Reach) -> Reach:
        lacked, impossible = self.lacked or other.lacked, other.impossible and self.impossible
        return Reach(self.tried + other.tried, self.reached + other.reached, lacked, impossible)

    @property
    def why_not(self) -> str:
        """Why it was not reached; empty if it was."""
        if not self.tried:
            return self.impossible or "not selected in any run; a long enough campaign selects every scenario"
        lack = SIGNS[self.lacked].lack if self.lacked in SIGNS else "its faults did not take effect"
        return "" if self.reached else f"in {'1 attempt' if self.tried == 1 else f'{self.tried:,} attempts'}, {lack}"


def of(table: Table) -> dict[str, Reach]:
    """Returns each scenario that the op `run` lists."""
    run, occurrences = table.run, defaultdict(list)
    for fault in table.faults:
        occurrences[fault.value.scenario].append(fault)
    scenarios = dict.fromkeys(run.scenarios, Reach())
    starts = [faults[0].since for label, faults in occurrences.items() if label] + [
        op.time for op in table.ops("phase")
    ]
    for label, faults in occurrences.items():
        if (name := label.rpartition(".")[0]) in scenarios:
            until = min((time for time in starts if time > faults[-1].since), default=table.last_time)
            scenarios[name] += _reach(table.written, faults, until, run.scenarios[name])
    return scenarios | {name: Reach(impossible=why) for name, why in run.impossible_scenarios.items()}


def _reach(table: Table, faults: list[Fault], until: int, signs: list[str]) -> Reach:
    verified = [fault for fault in faults if fault.started and not fault.had_no_effect]
    if not verified:
        return Reach(1)
    occurrence = Occurrence(table, verified, until)
    lacked = next((sign for sign in signs if not (sign in SIGNS and SIGNS[sign].is_shown(occurrence))), "")
    return Reach(1, int(not lacked), lacked)


def unreached(scenarios: Mapping[str, Reach]) -> dict[str, str]:
    """Returns those that were not reached, each with the reason."""
    return {name: reach.why_not for name, reach in scenarios.items() if not reach.reached}


def describe(scenarios: Mapping[str, Reach]) -> str:
    """Returns a sentence on those that were reached; empty if the run has no scenarios.

    >>> describe({"stale-voter": Reach(3, 2), "long-partition": Reach()})
    'Covered 1 of 2 scenarios: stale-voter (2).'
    """
    reached = [f"{name} ({reach.reached:,})" for name, reach in scenarios.items() if reach.reached]
    names = f": {join_with_and(reached)}" if reached else ""
    return f"Covered {len(reached)} of {plural(len(scenarios), 'scenario')}{names}." if scenarios else ""


def describe_briefly(scenarios: Mapping[str, Reach]) -> str:
    """Returns their number, for a verdict.  It names only a missing long cut, which no other fault can stand in for.

    >>> describe_briefly({"stale-voter": Reach(3, 2), "long-partition": Reach()})
    'Covered 1 of 2 scenarios; no long partition was tested.'
    """
    missed = unreached(scenarios)
    caveat = "; no long partition was tested" if "long-partition" in missed else ""
    return (
        f"Covered {len(scenarios) - len(missed)} of {plural(len(scenarios), 'scenario')}{caveat}." if scenarios else ""
    )
