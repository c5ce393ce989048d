"""Formats the results of a tolerance search as a table, a plot, and sentences that compare two systems.

A sentence states only what the rounds show. One system tolerates more than another if it kept its leader up to a size
at which the other lost its leader. It fails over faster if the rank test says so.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from statistics import median
from typing import Any

from onethrone.checker.text.plural import plural
from onethrone.harness.util.formats import durations
from onethrone.harness.util.terminal.columns import aligned
from onethrone.nemesis.formatting import join_names
from onethrone.plugins.failover_times.baseline import classify_change
from onethrone.plugins.failover_times.metrics import Failover, duration, sample
from onethrone.plugins.failover_times.tolerance import QUESTIONS, SIZED, STOPPED_MS, Question, Tolerance

ALPHA = 0.05
"""The significance level for "fails over faster". Four rounds of each system are enough to reach it."""

HEADINGS = ("fault", "system", "", "never up to", "first seen at", "always from", "rounds", "")
NUMBERS = range(3, 7)
"""The columns that have numbers."""


def size_text(fault: str, size: float) -> str:
    """Formats the size of a fault with its unit, such as `840 ms` or `20 %`."""
    return f"{size:g} %" if SIZED[fault].unit == "%" else duration(size)


def phrase(fault: str, size: float) -> str:
    """Describes a fault of this size, such as `a disk sync of 840 ms`."""
    return SIZED[fault].noun.format(size_text(fault, size))


def headline(failover: Failover) -> str:
    """Returns a sentence that names the smallest fault that made any system lose its leader.

    Packet loss has a different unit, so it is named only if no other fault caused a leader change.
    """
    losses = [
        (SIZED[tolerance.fault].unit == "%", size, tolerance.fault, tolerance.system)
        for tolerance in failover.tolerances
        if (size := tolerance.leader.first_failed) is not None
    ]
    if not losses:
        is_measured = any(tolerance.probes for tolerance in failover.tolerances)
        return (
            "The leader did not change at any fault size that was tried"
            if is_measured
            else "Fault tolerance could not be measured"
        )
    _, size, fault, system = min(losses)
    return f"{system} can lose its leader with {phrase(fault, size)}"


def tolerated(failover: Failover) -> Iterator[str]:
    """Yields one line per system, with the largest size of each fault up to which its leader never changed."""
    for system in failover.systems:
        own = [tolerance for tolerance in failover.tolerances if tolerance.system == system]
        sizes = [
            f"{search.fault} {size_text(search.fault, search.leader.safe)}" for search in own if search.leader.safe
        ]
        if sizes:
            yield f"{system}: {', '.join(sizes)}"


def unmeasured(failover: Failover) -> Iterator[str]:
    """Yields one line for each tolerance search that has no measured round, with the reason."""
    return (
        f"{search.system}, {search.fault}: {_why_not(failover, search)}"
        for search in failover.tolerances
        if not search.probes
    )


def lines(failover: Failover) -> list[str]:
    """Returns the terminal lines of the tolerance table, its key and the comparisons, or [] if there was no search."""
    if not failover.tolerances:
        return []
    table = aligned([HEADINGS, *_rows(failover)], right=NUMBERS)
    return [*table, "", *_key(failover), "", *(line for text in trade_offs(failover) for line in (text, ""))]


def view(failover: Failover) -> dict[str, Any]:
    """Returns the template data for the page's tolerance section: the table, its key, the comparisons and the plot."""
    table = {"headings": HEADINGS, "numbers": NUMBERS, "rows": list(_rows(failover)), "key": _key(failover)}
    return table | {"trade_offs": trade_offs(failover), "plot": _plot(failover)}


def _by_fault(failover: Failover) -> dict[str, list[Tolerance]]:
    """Groups the measurement's tolerance searches by their fault."""
    by_fault: dict[str, list[Tolerance]] = {}
    for tolerance in failover.tolerances:
        by_fault.setdefault(tolerance.fault, []).append(tolerance)
    return by_fault


# ---- the table -------------------------------------------------------------------------------------------------------


def _rows(failover: Failover) -> Iterator[tuple[str, ...]]:
    """Yields the table's cells: two rows for each fault and system, or one row that says why it was not measured."""
    for fault, tolerances in _by_fault(failover).items():
        for tolerance in tolerances:
            if tolerance.probes:
                yield fault, tolerance.system, *_cells(tolerance, "leader")
                yield "", "", *_cells(tolerance, "writes")
            else:
                yield fault, tolerance.system, "", "–", "–", "–", "0", _why_not(failover, tolerance)


def _why_not(failover: Failover, tolerance: Tolerance) -> str:
    """Returns the text that explains why a tolerance search has no measured round."""
    if not tolerance.given_up and failover.next_probes(tolerance.system):
        return "not measured yet"
    why = tolerance.given_up or ("the hosts were overloaded" if tolerance.starved else "the time budget ran out")
    return f"not measured, because {why}"


def _event(tolerance: Tolerance, question: Question) -> str:
    """Returns the label for a failed probe: "leader changes", "writes stop", or "work stops" with a lease."""
    if question == "leader":
        return "leader changes"
    return "work stops" if tolerance.lease else "writes stop"


def _cells(tolerance: Tolerance, question: Question) -> tuple[str, ...]:
    """Returns the table cells for one question: its label, three bracket sizes, the number of rounds, and notes."""
    bracket, answers = tolerance.bracket(question), tolerance.answers(question)
    ends = (bracket.safe, bracket.first_failed, bracket.fatal)
    sizes = ("–" if size is None else _tally(tolerance, question, size) for size in ends)
    return _event(tolerance, question), *sizes, str(len(answers)), "; ".join(_notes(tolerance, question))


def _tally(tolerance: Tolerance, question: Question, size: float) -> str:
    """Formats a size with its failure count. `840 ms (2/5)` means that two of five rounds at that size failed."""
    answers = [failed for tried, failed in tolerance.answers(question) if tried == size]
    return f"{size_text(tolerance.fault, size)} ({sum(answers)}/{len(answers)})"


def _notes(tolerance: Tolerance, question: Question) -> Iterator[str]:
    """Yields notes on why the search for this question is incomplete, and on rounds that were excluded."""
    bracket = tolerance.bracket(question)
    if not tolerance.answers(question):
        yield "not measured, because there were no client writes"
    elif bracket.narrowing_sizes(tolerance.scale):
        yield "needs a larger time budget"
    elif bracket.first_failed is None:
        yield "reached the largest size that can be tried"
    elif bracket.safe is None:
        yield "reached the smallest size that can be tried"
    if question == "leader":
        left_out = {
            "the hosts were overloaded": tolerance.starved,
            "the fault could not be verified": tolerance.unverified,
        }
        yield from (f"{plural(count, 'round')} excluded because {why}" for why, count in left_out.items() if count)


def _key(failover: Failover) -> list[str]:
    """Returns the lines below the table, which explain the sizes and the notation and give the time spent."""
    work = (
        "no candidate works as leader"
        if all(search.lease for search in failover.tolerances)
        else "no write is acknowledged"
    )
    spent = ", ".join(f"{system} {durations.text(round(spent_s))}" for system, spent_s in failover.spent_s.items())
    return [
        *(f"{fault}: {SIZED[fault].about}." for fault in _by_fault(failover)),
        f"(2/5) means that the event happened in 2 of 5 rounds at that size. It counts as a stop if {work} for "
        f"{STOPPED_MS / 1000:g} s.",
        f"Time spent (the budget is {durations.text(failover.budget_s)} per system): {spent or 'none yet'}.",
    ]


# ---- the sentence ----------------------------------------------------------------------------------------------------


def trade_offs(failover: Failover) -> list[str]:
    """Returns one sentence per system that compares it with the first system, or [] while rounds remain."""
    first, *others = failover.systems
    return [] if failover.remaining else [_trade_off(failover, other, first) for other in others]


def _trade_off(failover: Failover, first: str, second: str) -> str:
    """Returns a sentence that says in which ways each of the two systems does better than the other."""
    gains = [(system, _advantages(failover, system, rival)) for system, rival in ((first, second), (second, first))]
    clauses = [f"{system} {join_names(own)}" for system, own in gains if own]
    if not clauses:
        return f"No difference was measured between {first} and {second}."
    return ", while ".join(clauses) + ("." if len(clauses) > 1 else ", with no measured downside.")


def _advantages(failover: Failover, system: str, rival: str) -> list[str]:
    """Returns phrases for how `system` beats `rival`: failing over faster, or tolerating larger faults."""
    gains = []
    fault = failover.faults[0]
    times = {row.system: sample(row.rounds, row.distributions[0][0]) for row in failover.rows if row.fault == fault}
    if times.get(system) and times.get(rival) and classify_change(times[rival], times[system], ALPHA)[1] == "worse":
        medians = " vs. ".join(duration(median(times[name])) for name in (system, rival))
        gains.append(f"fails over faster ({fault}: {medians})")
    if harsher := list(_larger_faults_tolerated(failover, system, rival)):
        gains.append(f"keeps its leader with {join_names(harsher)}")
    return gains


def _larger_faults_tolerated(failover: Failover, system: str, rival: str) -> Iterator[str]:
    """Yields a phrase for each fault with which `system` kept its leader at a size where `rival` lost its own."""
    for fault, tolerances in _by_fault(failover).items():
        brackets = {tolerance.system: tolerance.leader for tolerance in tolerances}
        if system in brackets and rival in brackets:
            own, other = brackets[system], brackets[rival]
            if own.safe and other.safe and other.first_failed and own.safe >= other.first_failed:
                yield f"{SIZED[fault].harsher} ({size_text(fault, own.safe)} vs. {size_text(fault, other.safe)})"


# ---- the plot --------------------------------------------------------------------------------------------------------

WIDTH, LEFT, RIGHT = 1000, 300, 975
LANE, PANEL_GAP = 22, 48
"""In the units of the SVG.  A panel shows one fault, and a lane shows one question about one system."""
NAME_MAX = 28
"""Maximum length of a system's name in the plot. A longer name keeps its end, which has the settings."""


def _plot(failover: Failover) -> dict[str, Any]:
    """Returns the layout of the SVG plot: one panel per measured fault, with one lane per system and question."""
    panels, y = [], 14
    measured = [tolerance for tolerance in failover.tolerances if tolerance.probes]
    for fault in dict.fromkeys(tolerance.fault for tolerance in measured):
        axis = _Axis([search for search in measured if SIZED[search.fault].unit == SIZED[fault].unit])
        pairs = [(search, question) for search in measured if search.fault == fault for question in QUESTIONS]
        lanes = [_lane(*pair, axis) | {"y": y + LANE * number} for number, pair in enumerate(pairs, 1)]
        ticks = [(axis.x(size), size_text(fault, size)) for size in axis.ticks]
        bottom = y + LANE * len(lanes) + LANE // 2 + 3
        panel = {"fault": fault, "about": SIZED[fault].about, "y": y, "bottom": bottom}
        panels.append(panel | {"ticks": ticks, "lanes": lanes})
        y = bottom + PANEL_GAP
    return {"width": WIDTH, "left": LEFT, "height": y - PANEL_GAP // 2, "panels": panels}


class _Axis:
    """A logarithmic axis for the probes of these searches, with ticks at 1, 2 and 5 times a power of ten."""

    def __init__(self, tolerances: list[Tolerance]) -> None:
        sizes = [probe.size for tolerance in tolerances for probe in tolerance.probes]
        steps = [digit * 10.0**power for power in range(-3, 14) for digit in (1, 2, 5)]
        self._low = max(step for step in steps if step < min(sizes))
        self._high = min(step for step in steps if step >= max(sizes))
        self.ticks = [step for step in steps if self._low <= step <= self._high]

    def x(self, size: float) -> float:
        """Returns the SVG x coordinate of a fault size."""
        return round(LEFT + (RIGHT - LEFT) * math.log(size / self._low) / math.log(self._high / self._low), 1)


def _lane(tolerance: Tolerance, question: Question, axis: _Axis) -> dict[str, Any]:
    """Returns the plot data for one system and question: labels, the never/maybe/always bands, and the probe marks."""
    bracket, name = tolerance.bracket(question), tolerance.system
    safe_x = axis.x(bracket.safe) if bracket.safe else LEFT
    fatal_x = axis.x(bracket.fatal) if bracket.fatal else RIGHT
    label = name if len(name) <= NAME_MAX else f"…{name[1 - NAME_MAX :]}"
    return {
        "system": label if question == "leader" else "",  # only the first of a system's two lanes is labeled
        "question": _event(tolerance, question),
        "bands": [("never", LEFT, safe_x), ("maybe", safe_x, fatal_x), ("always", fatal_x, RIGHT)],
        "marks": [
            (axis.x(size), failed, _tally(tolerance, question, size))
            for size, failed in dict.fromkeys(tolerance.answers(question))
        ],
    }
