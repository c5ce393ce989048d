"""The referee's answers on a well-formed history.

judge(Path("history.jsonl"))    # {"unique-leader": {"valid"}, "convergence": {"valid", "unknown"}, ...}
"""

from __future__ import annotations

from pathlib import Path

from tests.checker.referee import exits, leases, lists, liveness, safety, values
from tests.checker.referee.answers import BROKEN, IN_DOUBT, NOT_BROKEN, OPEN, Answer, doubted, worst
from tests.checker.referee.case import Case, read
from tests.checker.referee.faults import faults, with_effect
from tests.checker.referee.members import changes

JUDGES = {
    "unique-leader": safety.unique_leader,
    "epochs": safety.epochs,
    "votes": safety.votes,
    "stored": safety.stored,
    "leader-history": safety.leader_history,
    "durability": values.durability,
    "linearizable-reads": values.linearizable_reads,
    "linearizable": lists.linearizable,
    "evidence": safety.evidence,
    "convergence": liveness.convergence,
    "gray-failures": liveness.gray_failures,
    "stepping-down": liveness.stepping_down,
    "availability": liveness.availability,
    "no-crash": exits.no_crash,
    "catch-up": liveness.catch_up,
}
LEASE_JUDGES = {
    "mutual-exclusion": leases.mutual_exclusion,
    "fencing-tokens": leases.fencing_tokens,
    "lease-expiry": leases.lease_expiry,
    "takeover": leases.takeover,
}
OF_VALUES = ("durability", "linearizable-reads", "linearizable")
OF_TIME = ("convergence", "gray-failures", "stepping-down", "availability", "catch-up", "takeover")


def judge(path: Path) -> dict[str, Answer]:
    """The answer for each promise that the system claims, and for the "verdict"."""
    run = Case(read(path))
    groups = [Case(run.file, name) for name in run.groups] or [run]
    answers = {
        name: worst(_answer(case, name) for case in ([run] if name in (*OF_VALUES, "no-crash") else groups))
        for name in _claimed(run)
    }
    return answers | {"verdict": worst([*answers.values(), _earned(run)])}


def judge_one(path: Path, promise: str) -> Answer:
    """The answer for one promise, in a run without groups.  Judging all takes long on the history of a real run."""
    return _answer(Case(read(path)), promise)


def _claimed(case: Case) -> list[str]:
    opt_in = {"linearizable-reads", "linearizable", "lease-expiry"}
    unjudged = {*case.run.get("unjudged", ()), *opt_in - {*case.run.get("claimed", ())}}
    if "best-history" in unjudged:
        unjudged |= {"leader-history", "durability"}
    if "convergence" in unjudged:
        unjudged |= {"gray-failures", "availability", "catch-up"}
    if case.run.get("faults_known") is False:
        unjudged |= JUDGES.keys() - {"unique-leader"}
    return [name for name in (LEASE_JUDGES if "lease" in case.run else JUDGES) if name not in unjudged]


def _answer(case: Case, name: str) -> Answer:
    answer = worst((JUDGES | LEASE_JUDGES)[name](case))
    if case.is_misdated and name in (*OF_TIME, *LEASE_JUDGES, "no-crash"):  # the page does not say which time is true
        return OPEN
    if with_effect(case, "data") or case.hosts("service") or "workload" in case.run:
        return answer | NOT_BROKEN
    if case.run.get("speedup", 1) > 1 and name in ("mutual-exclusion", "lease-expiry"):
        return doubted(answer)
    from_some_time = (
        "disturbed" in case.end or changes(case).disputed or any("forgets" in f.value for f in faults(case))
    )
    return answer | IN_DOUBT if answer & BROKEN and from_some_time else answer


def _earned(case: Case) -> Answer:
    """The referee knows only some of the ways in which a run can test too little."""
    incomplete = case.is_cut_off or case.silent or case.end.get("complete") is False or case.end.get("hindered")
    tested = case.those("reconfigure") or any(f.verified and (f.effects or not f.met_nothing) for f in faults(case))
    return IN_DOUBT if incomplete or not tested else NOT_BROKEN
