"""The referee: a second judge of every promise, plain and from docs/history.md alone.

The checkers of the product are fast: they read once, remember little and bend where speed asks for it.  The referee has
none of that.  It lists every world that a history describes, one after each sorted op, and then asks of the whole list
what the page asks.  It shares no code with the checkers, so a fault of theirs that is also a fault here is a
misreading of the page that two readers made.

    judge(Path("history.jsonl"))    # {"unique-leader": "valid", ..., "convergence": "unknown", "verdict": "unknown"}

It expects a history: what is malformed is not its business.  `partial-connectivity` is never broken: `figures` are what
is measured.

`referee_world` has the order of the ops and the world after each, `referee_case` what all judgements need, and three
modules have the promises: `referee_reports` what reports prove by themselves, `referee_values` what clients wrote and
read, `referee_time` what lasted too long.  `referee_account` has the account of time, for the last of these.
"""

from __future__ import annotations

from pathlib import Path

from tests.checker import referee_reports, referee_time, referee_values
from tests.checker.referee_account import STATES, Account
from tests.checker.referee_case import INVALID, NOT_JUDGED, NOT_TESTED, UNKNOWN, VALID, Case
from tests.checker.referee_world import Value, in_order, read

JUDGES = {
    "unique-leader": referee_reports.unique_leader,
    "epochs": referee_reports.epochs,
    "votes": referee_reports.votes,
    "stored": referee_reports.stored,
    "leader-history": referee_reports.leader_history,
    "durability": referee_values.durability,
    "evidence": referee_reports.evidence,
    "convergence": referee_time.convergence,
    "stepping-down": referee_time.stepping_down,
}
PROMISES = tuple(JUDGES)
JUDGED = (*PROMISES, "verdict")


def judge(path: Path) -> dict[str, str]:
    """The verdict on each judged promise, and on the run as a whole ("verdict")."""
    return Trial(read(path)).verdicts()


def worst(name: str, verdicts: list[str]) -> str:
    """The verdict on a promise in several groups."""
    last = (NOT_TESTED, VALID) if name == "convergence" else (VALID, NOT_TESTED)
    return next((word for word in (INVALID, UNKNOWN, *last) if word in verdicts), NOT_JUDGED)


class Trial:
    """The trial of a run: of its groups one by one, as if the history had no other's `state` and `stored`."""

    def __init__(self, ops: list[Value]) -> None:
        ordered, late = in_order(ops)
        self.run = Case(ops, ordered, late)
        groups = self.run.groups
        self.cases = [self.run] if groups is None else [Case(ops, ordered, late, name) for name in groups]

    def verdicts(self) -> dict[str, str]:
        # Clients know of no groups.
        cases = {name: [self.run] if name == "durability" else self.cases for name in PROMISES}
        found = {name: worst(name, [judge(case) for case in cases[name]]) for name, judge in JUDGES.items()}
        unjudged = set(self.run.value.get("unjudged") or ())
        if "best-history" in unjudged:
            unjudged |= {"leader-history", "durability"}
        judged = {name: verdict for name, verdict in found.items() if name not in unjudged and verdict != NOT_JUDGED}
        if INVALID in judged.values():
            judged["verdict"] = INVALID
        else:
            unknown = not judged or UNKNOWN in judged.values() or judged.get("convergence") == NOT_TESTED
            judged["verdict"] = UNKNOWN if unknown or self.is_doubtful() else VALID
        return judged

    def is_doubtful(self) -> bool:
        """Whether too little happened, or something is missing."""
        run = self.run
        verified = any(
            op["type"] == "ok" and op["value"]["step"] == "start" and op["value"].get("evidence")
            for op in run.ops
            if op["process"] == "nemesis"
        )
        return (
            not any(case.was_led() for case in self.cases)
            or not verified
            or run.end is None
            or run.end.get("complete", True) is False
            or bool(run.events_missing)
            or bool(run.hindered)
            or run.lines_missing
            or bool(run.late)
            or any(case.never_got_the_processor() for case in self.cases)
        )

    def account(self) -> dict[str, float]:
        """The seconds in each state of the account, and `longest_leaderless`, to the millisecond."""
        found = [{name: round(ns / 1e9, 3) for name, ns in Account(case).figures().items()} for case in self.cases]
        totals = {state: round(sum(of[state] for of in found), 3) for state in STATES}
        return totals | {"longest_leaderless": max((of["longest_leaderless"] for of in found), default=0)}

    def figures(self) -> dict[str, float]:
        """What `partial-connectivity` reports: the number of windows, and seconds to the millisecond."""
        found = [referee_time.partial_connectivity(case) for case in self.cases]
        return {
            name: round((max if name.startswith("longest") else sum)([of[name] for of in found] or [0]), 3)
            for name in ("windows", "total_s", "without_leader_s", "longest_without_leader_s")
        }
