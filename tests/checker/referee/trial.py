"""The referee's verdict on a history.

    judge(Path("history.jsonl"))    # {"unique-leader": "valid", ..., "convergence": "unknown", "verdict": "unknown"}

The history must be well-formed.
"""

from __future__ import annotations

from pathlib import Path

from tests.checker.referee import availability, client_reads, client_values, exits, lease_safety, liveness, safety
from tests.checker.referee.case import DAMAGE_OR_BUG, INVALID, NOT_JUDGED, NOT_TESTED, UNKNOWN, VALID, Case
from tests.checker.referee.cluster import Value, in_order, read
from tests.checker.referee.lease_case import Judgment, LeaseCase
from tests.checker.referee.lease_takeover import Takeover
from tests.checker.referee.time_account import STATES, Account

JUDGES = {
    "unique-leader": safety.unique_leader,
    "epochs": safety.epochs,
    "votes": safety.votes,
    "stored": safety.stored,
    "leader-history": safety.leader_history,
    "durability": client_values.durability,
    "linearizable-reads": client_reads.linearizable_reads,
    "evidence": safety.evidence,
    "convergence": liveness.convergence,
    "gray-failures": liveness.gray_failures,
    "stepping-down": liveness.stepping_down,
    "availability": availability.availability,
}
PROMISES = (*JUDGES, "no-crash")
JUDGED = (*PROMISES, "verdict")
LEASE_PROMISES = ("mutual-exclusion", "fencing-tokens", "lease-expiry", "takeover")
LIVENESS = ("convergence", "gray-failures", "stepping-down", "availability", "takeover")


def judge(path: Path) -> dict[str, str]:
    """The verdict on each judged promise, and on the run as a whole ("verdict")."""
    ops = read(path)
    return (LeaseTrial(ops) if has_lease(ops) else Trial(ops)).verdicts()


def broken_at_fast_bounds(ops: list[Value]) -> set[str]:
    """The promises of liveness that a fast run may have broken, if its `fast_bounds` were the ones that count."""
    run, fast = ops[0]["value"], dict(ops[0]["value"]["fast_bounds"])
    lease = {"lease": run["lease"] | {"takeover_s": fast.pop("takeover_s")}} if has_lease(ops) else {}
    ops = [ops[0] | {"value": run | lease | {"bounds": run["bounds"] | fast}}, *ops[1:]]
    judged = (LeaseTrial(ops) if lease else Trial(ops)).verdicts()
    return {name for name in LIVENESS if judged.get(name) in (INVALID, DAMAGE_OR_BUG)}


def has_lease(ops: list[Value]) -> bool:
    return ops[0]["value"].get("lease") is not None


def worst(name: str, verdicts: list[str]) -> str:
    """The verdict on a promise in several groups."""
    last = (NOT_TESTED, VALID) if name == "convergence" else (VALID, NOT_TESTED)
    return next((label for label in (INVALID, DAMAGE_OR_BUG, UNKNOWN, *last) if label in verdicts), NOT_JUDGED)


def is_verified_start(op: Value) -> bool:
    is_start = op["process"] == "nemesis" and (op["type"], op["value"]["step"]) == ("ok", "start")
    return is_start and bool(op["value"].get("evidence"))


def is_incomplete(run: Case) -> bool:
    """Whether no fault was verified, or something is missing."""
    has_fault = any(is_verified_start(op) and (has_lease(run.ops) or "idle" not in op) for op in run.sorted)
    return (
        not (has_fault or run.members.those("decided"))
        or bool(run.members.those("undecided") or run.members.contradicted or run.members.are_disputed)
        or (
            run.ensemble.followers_report
            and any(run.members.decided[host] == "learner" for host in run.members.joining)
        )
        or run.end is None
        or run.end.get("complete", True) is False
        or bool(run.events_missing)
        or bool(run.hindered or run.end.get("disturbed"))
        or run.lines_missing
        or bool(run.late)
    )


class Trial:
    """The trial of a run: of its groups one by one, as if the history had no other's `state` and `stored`."""

    def __init__(self, ops: list[Value]) -> None:
        ordered, late = in_order(ops)
        self.run = Case(ops, ordered, late)
        self.ordered, groups = ordered, self.run.groups
        self.cases = [self.run] if groups is None else [Case(ops, ordered, late, name) for name in groups]

    def verdicts(self) -> dict[str, str]:
        if self.run.value.get("faults_known") is False:
            return self.verdicts_without_faults()
        # Clients know of no groups.
        cases = {name: [self.run] if name in ("durability", "linearizable-reads") else self.cases for name in PROMISES}
        by_promise = {name: worst(name, [judge(case) for case in cases[name]]) for name, judge in JUDGES.items()}
        by_promise["no-crash"] = exits.no_crash(self.run, self.cases, self.ordered)
        if by_promise["convergence"] in (VALID, NOT_TESTED) and self.is_undisturbed():
            by_promise["convergence"] = UNKNOWN
        unjudged = set(self.run.value.get("unjudged") or ())
        if "best-history" in unjudged:
            unjudged |= {"leader-history", "durability"}
        if "convergence" in unjudged:
            unjudged |= {"gray-failures", "availability"}
        judged = {
            name: verdict for name, verdict in by_promise.items() if name not in unjudged and verdict != NOT_JUDGED
        }
        if (self.run.end or {}).get("disturbed"):
            judged |= {name: UNKNOWN for name, verdict in judged.items() if verdict in (INVALID, DAMAGE_OR_BUG)}
        if INVALID in judged.values():
            judged["verdict"] = INVALID
        elif DAMAGE_OR_BUG in judged.values():
            judged["verdict"] = DAMAGE_OR_BUG
        else:
            unknown = (
                judged.keys() <= {"no-crash"} or UNKNOWN in judged.values() or judged.get("convergence") == NOT_TESTED
            )
            judged["verdict"] = UNKNOWN if unknown or self.is_doubtful() else VALID
        return judged

    def is_undisturbed(self) -> bool:
        """Whether the faults only cut off clients that never wrote."""
        faults = [op["value"] for op in self.run.sorted if is_verified_start(op) and "idle" not in op]
        wrote = any((op["type"], op["f"]) == ("invoke", "create") for op in self.run.ops)
        return bool(faults) and all(fault.get("cuts_clients") for fault in faults) and not wrote

    def verdicts_without_faults(self) -> dict[str, str]:
        """Of an imported history, which is never valid."""
        if "unique-leader" in (self.run.value.get("unjudged") or ()):
            return {"verdict": UNKNOWN}
        verdict = worst("unique-leader", [safety.unique_leader_without_faults(case) for case in self.cases])
        return {"unique-leader": verdict, "verdict": INVALID if verdict == INVALID else UNKNOWN}

    def is_doubtful(self) -> bool:
        """Whether too little happened, or something is missing."""
        return (
            not any(case.was_led() for case in self.cases)
            or is_incomplete(self.run)
            or any(case.was_always_starved() for case in self.cases)
            or any(map(self.lacks_unbounded_recovery, self.cases))
        )

    def lacks_unbounded_recovery(self, case: Case) -> bool:
        if not case.value.get("must_recover") or "convergence" not in (case.value.get("unjudged") or ()):
            return False
        began = [n for n, op in enumerate(case.sorted) if op["f"] == "phase" and case.snapshots[n].phase == "everyone"]
        return bool(began) and not any(snapshot.has_leader() for snapshot in case.snapshots[began[-1] :])

    def account(self) -> dict[str, float]:
        """The seconds in each state of the account, and `longest_leaderless`, to the millisecond."""
        by_group = [{name: round(ns / 1e9, 3) for name, ns in Account(case).figures().items()} for case in self.cases]
        totals = {state: round(sum(of[state] for of in by_group), 3) for state in STATES}
        return totals | {"longest_leaderless": max((of["longest_leaderless"] for of in by_group), default=0)}


class LeaseTrial:
    """The trial of a run with a lease."""

    def __init__(self, ops: list[Value]) -> None:
        run = self.run = LeaseCase(ops)
        self.takeover = Takeover(run)
        judgments = {
            "mutual-exclusion": lease_safety.mutual_exclusion(run),
            "fencing-tokens": lease_safety.fencing_tokens(run),
            "lease-expiry": lease_safety.lease_expiry(run),
            "takeover": self.takeover.judge(),
        }
        unjudged = run.value.get("unjudged") or ()
        self.judgments: dict[str, Judgment] = {
            name: judgment for name, judgment in judgments.items() if judgment and name not in unjudged
        }

    def verdicts(self) -> dict[str, str]:
        judged = {name: judgment.label for name, judgment in self.judgments.items()}
        if self.run.value.get("speedup", 1) > 1:
            judged |= {name: UNKNOWN for name in ("mutual-exclusion", "lease-expiry") if judged.get(name) == INVALID}
        if INVALID in judged.values():
            return judged | {"verdict": INVALID}
        too_little = not judged or not self.run.lead_moved or not self.has_long_fault()
        unknown = UNKNOWN in judged.values() or too_little or is_incomplete(self.run)
        unknown = unknown or exits.no_crash(self.run, [self.run], self.run.sorted) != VALID
        return judged | {"verdict": UNKNOWN if unknown else VALID}

    def has_long_fault(self) -> bool:
        run = self.run
        for n, start in enumerate(run.steps):
            same = [op for op in run.steps[n:] if op["value"]["fault"] == start["value"]["fault"]]
            end = next((op["time"] for op in same if op["value"]["step"] == "stop"), run.greatest_time)
            if is_verified_start(start) and end - start["time"] >= run.lease:
                return True
        return False
