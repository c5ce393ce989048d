"""The referee's answers on a well-formed history.

referee_answers(Path("history.jsonl"))
# {"unique-leader": {"passed"}, "convergence": {"passed", "inconclusive"}, ...}
"""

from __future__ import annotations

from pathlib import Path

from tests.checker.referee import exits, leases, lists, liveness, safety, values
from tests.checker.referee.answers import NOT_VIOLATED, OPEN, UNCERTAIN, VIOLATED, Answer, with_uncertainty, worst
from tests.checker.referee.case import Case, read
from tests.checker.referee.faults import faults, with_effect
from tests.checker.referee.members import changes

CHECKS = {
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
LEASE_CHECKS = {
    "mutual-exclusion": leases.mutual_exclusion,
    "fencing-tokens": leases.fencing_tokens,
    "lease-expiry": leases.lease_expiry,
    "failover": leases.failover,
}
OF_VALUES = ("durability", "linearizable-reads", "linearizable")
OF_TIME = ("convergence", "gray-failures", "stepping-down", "availability", "catch-up", "failover")


def referee_answers(path: Path) -> dict[str, Answer]:
    """The answer for each enforced guarantee, and for the "verdict"."""
    run = Case(read(path))
    groups = [Case(run.file, name) for name in run.groups] or [run]
    answers = {
        name: worst(_answer(case, name) for case in ([run] if name in (*OF_VALUES, "no-crash") else groups))
        for name in _enforced(run)
    }
    return answers | {"verdict": worst([*answers.values(), _earned(run)])}


def referee_answer(path: Path, guarantee: str) -> Answer:
    """The answer for one guarantee, in a run without groups.  Checking all takes long on the history of a real run."""
    return _answer(Case(read(path)), guarantee)


def _enforced(case: Case) -> list[str]:
    opt_in = {"linearizable-reads", "linearizable", "lease-expiry"}
    unchecked = {*case.run.get("unjudged", ()), *opt_in - {*case.run.get("claimed", ())}}
    if "best-history" in unchecked:
        unchecked |= {"leader-history", "durability"}
    if "convergence" in unchecked:
        unchecked |= {"gray-failures", "availability", "catch-up"}
    if case.run.get("faults_known") is False:
        unchecked |= CHECKS.keys() - {"unique-leader"}
    return [name for name in (LEASE_CHECKS if "lease" in case.run else CHECKS) if name not in unchecked]


def _answer(case: Case, name: str) -> Answer:
    answer = worst((CHECKS | LEASE_CHECKS)[name](case))
    if case.is_misdated and name in (*OF_TIME, *LEASE_CHECKS, "no-crash"):  # the page does not say which time is true
        return OPEN
    if with_effect(case, "data") or case.hosts("service") or "workload" in case.run:
        return answer | NOT_VIOLATED
    if case.run.get("speedup", 1) > 1 and name in ("mutual-exclusion", "lease-expiry"):
        return with_uncertainty(answer)
    from_some_time = (
        "disturbed" in case.end or changes(case).disputed or any("forgets" in f.value for f in faults(case))
    )
    return answer | UNCERTAIN if answer & VIOLATED and from_some_time else answer


def _earned(case: Case) -> Answer:
    """The referee knows only some of the ways in which a run can test too little."""
    incomplete = case.is_truncated or case.silent or case.end.get("complete") is False or case.end.get("hindered")
    tested = case.those("reconfigure") or any(f.verified and (f.effects or not f.had_no_effect) for f in faults(case))
    return UNCERTAIN if incomplete or not tested else NOT_VIOLATED
