"""The referee's answers on a well-formed history.

referee_answers(Path("history.jsonl"))
# {"unique-leader": {"passed"}, "convergence": {"passed", "inconclusive"}, ...}
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from tests.checker.referee import exits, leases, levels, lists, liveness, recovery, safety, stability, values
from tests.checker.referee.answers import HELD, NOT_VIOLATED, OPEN, UNCERTAIN, VIOLATED, Answer, with_uncertainty, worst
from tests.checker.referee.case import Case, Op, read
from tests.checker.referee.faults import faults, with_effect
from tests.checker.referee.levels import Finding
from tests.checker.referee.primaries.trial import primary_answers
from tests.checker.referee.waits import becomes_unreliable

Check = Callable[[Case], Iterable[Answer | Finding]]
CHECKS: dict[str, Check] = {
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
    "catch-up": recovery.catch_up,
    "stability": stability.stability,
}
LEASE_CHECKS: dict[str, Check] = {
    "mutual-exclusion": leases.mutual_exclusion,
    "fencing-tokens": leases.fencing_tokens,
    "lease-expiry": leases.lease_expiry,
    "failover": leases.failover,
}
OPT_IN = {"linearizable-reads", "linearizable", "lease-expiry"}
DNS_WARNINGS = {"convergence": "no-leader", "availability": "not-serving"}
OF_VALUES = ("durability", "linearizable-reads", "linearizable")
OF_TIME = ("convergence", "gray-failures", "stepping-down", "availability", "catch-up", "failover")


def referee_answers(path: Path) -> dict[str, Answer]:
    """The answer for each guarantee, for the "verdict" and the "outcome", and the worst level of each code."""
    ops = read(path)
    if "replication" in ops[0]["value"]:
        return primary_answers(ops)
    run = Case(ops)
    groups, enforced = [Case(run.file, name) for name in run.groups] or [run], _enforced(run)
    rated = {
        name: [
            levels.rate(run.run, name, finding, is_enforced=name in enforced)
            for case in ([run] if name in (*OF_VALUES, "no-crash", "catch-up") else groups)
            for finding in _findings(case, name)
        ]
        for name in (LEASE_CHECKS if "lease" in run.run else CHECKS)
        if name in enforced or _can_warn(run, name)
    }
    outcomes = {name: levels.outcome(findings) for name, findings in rated.items()}
    answers = {name: levels.without_warnings(outcome) for name, outcome in outcomes.items()}
    for code in {code for name in rated for code in levels.CODES.get(name, ())}:
        reporting = [name for name in rated if code in levels.CODES.get(name, ())]
        answers[code] = worst(one.as_code(code) for name in reporting for one in rated[name])
    outcome = worst([*outcomes.values(), _earned(run), _tested_for_fail_on(run), *_with_exact_times(run)])
    return answers | {"verdict": levels.without_warnings(outcome), "outcome": outcome}


def referee_answer(path: Path, guarantee: str) -> Answer:
    """The answer for one guarantee, in a run without groups.  Checking all takes long on the history of a real run."""
    return worst(one.answer for one in _findings(Case(read(path)), guarantee) if not one.is_tolerated)


def _can_warn(case: Case, name: str) -> bool:
    """Whether a guarantee that is not enforced is still checked."""
    means_nothing = name in OF_TIME and case.run.get("standing_leader") is False
    return case.run.get("faults_known") is not False and name not in OPT_IN and not means_nothing


def _enforced(case: Case) -> list[str]:
    unchecked = {*case.run.get("unjudged", ()), *OPT_IN - {*case.run.get("claimed", ())}}
    if "best-history" in unchecked:
        unchecked |= {"leader-history", "durability"}
    if "convergence" in unchecked:
        unchecked |= {"gray-failures", "availability", "catch-up"}
    if case.run.get("faults_known") is False:
        unchecked |= CHECKS.keys() - {"unique-leader"}
    return [name for name in (LEASE_CHECKS if "lease" in case.run else CHECKS) if name not in unchecked]


def _findings(case: Case, name: str) -> Iterator[Finding]:
    for found in [HELD, *(CHECKS | LEASE_CHECKS)[name](case)]:
        finding = found if isinstance(found, Finding) else Finding(found)
        yield finding._replace(answer=_weakened(case, name, finding.answer))
    if case.is_misdated and name in ("gray-failures", "availability", "mutual-exclusion"):
        yield Finding(OPEN, is_tolerated=True)
    # The referee does not time outages during DNS faults, and only knows that they are warnings at most.
    if name in DNS_WARNINGS and (with_effect(case, "name", "names") or any("moved" in f.value for f in faults(case))):
        yield Finding(OPEN, (DNS_WARNINGS[name],), is_tolerated=True)


def _weakened(case: Case, name: str, answer: Answer) -> Answer:
    """Adds the outcomes that depend on rules which the referee does not know."""
    if case.is_misdated and name in (
        *OF_TIME,
        *LEASE_CHECKS,
        "no-crash",
        "stability",
    ):  # the page does not say which time is true
        return OPEN
    if with_effect(case, "data") or case.hosts("service") or "workload" in case.run:
        return answer | NOT_VIOLATED
    if case.run.get("speedup", 1) > 1 and name in ("mutual-exclusion", "lease-expiry"):
        return with_uncertainty(answer)
    return answer | UNCERTAIN if answer & VIOLATED and becomes_unreliable(case) else answer


def _with_exact_times(run: Case) -> Iterator[Answer]:
    """A run cannot pass if it would fail `lease-expiry` or `stability` with prompt `ok`s and no clock errors."""
    name = "lease-expiry" if "lease" in run.run else "stability"
    if name not in _enforced(run) or (name == "stability" and "warning_policy" not in run.run):
        return
    ops = list(_exact_ops(run))
    for case in [Case(ops, group) for group in run.groups] or [Case(ops)]:
        rated = (levels.rate(run.run, name, finding, is_enforced=True) for finding in _findings(case, name))
        if levels.outcome(rated) == VIOLATED:
            yield UNCERTAIN


def _exact_ops(run: Case) -> Iterator[Op]:
    steps = (step for fault in faults(run) for step in fault.steps)
    times = {last["index"]: first["time"] for first, last in steps if last["type"] == "ok"}
    return (op | {"time": times.get(op["index"], op["time"]), "time_error": 0} for op in run.file)


def _tested_for_fail_on(case: Case) -> Answer:
    """A run cannot pass if `--fail-on` names a code of another kind of election, or lost writes without any write."""
    testable = {
        code for name in (LEASE_CHECKS if "lease" in case.run else CHECKS) for code in levels.CODES.get(name, ())
    }
    if not any(op["f"] in ("create", "append") and op["type"] == "ok" for op in case.file):
        testable.discard("lost-write")
    untestable = {code for codes in levels.CODES.values() for code in codes} - testable
    return HELD if untestable.isdisjoint(case.run.get("warning_policy", {}).get("fail_on", ())) else UNCERTAIN


def _earned(case: Case) -> Answer:
    """The referee knows only some of the ways in which a run can test too little."""
    incomplete = case.is_truncated or case.silent or case.end.get("complete") is False or case.end.get("hindered")
    tested = case.those("reconfigure") or any(f.verified and (f.effects or not f.had_no_effect) for f in faults(case))
    return UNCERTAIN if incomplete or case.those("out-of-space") or not tested else NOT_VIOLATED
