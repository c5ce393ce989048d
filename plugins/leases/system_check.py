"""Checks the description of lease candidates with a short run that kills the leader and waits for a successor.

One kill cannot test an election, so an inconclusive verdict is not a problem here. The check only verifies that the
ACT lines are seen, that they can be timed, and that they move to another candidate.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from onethrone.checker.history import Op
from onethrone.checker.text.plural import plural
from onethrone.checker.verdict import Verdict
from onethrone.errors import HarnessError, UsageError
from onethrone.harness.runs.outcome import RunOutcome
from onethrone.plugins.leases.checker.mutual_exclusion import TURNS_UNCLEAR
from onethrone.plugins.leases.checker.run_part import LeaseTerms
from onethrone.plugins.leases.runs.first_work import NoWorkReported
from onethrone.plugins.leases.systems.parts import candidates_of, terms_of
from onethrone.plugins.system_files.findings import Finding
from onethrone.plugins.system_files.system_check import smoke_run
from onethrone.systems import Profile

SPARSE_SHARE = 0.25
"""ACT lines are too sparse if more than this fraction of the lease duration passes between two of them."""


def check_candidates(ops: Sequence[Op], outcome: RunOutcome, profile: Profile) -> Iterator[Finding]:
    """Yields all findings of the run: on each candidate, on the failover, and on the guarantees."""
    lease = terms_of(profile)
    assert lease
    if outcome.failure:
        yield _failure(outcome, "ended-early" if smoke_run.began(ops) else "no-start")
        return
    for host in candidates_of(profile):
        yield from _check_candidate(host, [op for op in ops if op.process == host], lease)
    yield _check_lease_failover(ops, lease)
    if lease.assumed:
        message = f"no duration was given, so faults and deadlines assume {lease.duration_s:g} s"
        remedy = "Set the real lease duration with --lease-time, or with duration_s under [lease]."
        yield Finding("Times", "note", "lease-assumed", "the lease", message, remedy)
    yield from _check_guarantees(outcome.verdict)


def _failure(outcome: RunOutcome, code: str) -> Finding:
    """Returns the problem finding, with this code, for a run that did not start or ended early."""
    error = outcome.error
    if not isinstance(error, UsageError | HarnessError):
        return Finding("Start", "problem", code, "the run", outcome.headline)
    problem, quotes = (outcome.headline, error.quotes) if isinstance(error, NoWorkReported) else (error.problem, ())
    return Finding(
        "Start", "problem", code, "the run", " ".join(problem.split()), " ".join(error.remedy.split()), quotes
    )


def _check_candidate(host: str, ops: Sequence[Op], lease: LeaseTerms) -> Iterator[Finding]:
    """Yields findings on one candidate: what it printed, unreadable lines, exits and sparse ACT lines."""
    work_reports = [op.value for op in ops if op.f == "act"]
    count = sum(1 + report.get("folded", 0) for report in work_reports)
    parts = [plural(count, "ACT line") if count else "stayed on standby and printed no ACT line"]
    if tokens := list(dict.fromkeys(report["token"] for report in work_reports if report.get("token") is not None)):
        parts.append(
            f"fencing token {tokens[0]}" if len(tokens) == 1 else f"fencing tokens {tokens[0]} to {tokens[-1]}"
        )
    parts += [plural(n, f"{f.upper()} line") for f in ("lead", "want") if (n := sum(op.f == f for op in ops))]
    yield Finding("Candidates", "ok", "understood", host, ", ".join(parts))
    if unreadable := next((op.value for op in ops if op.f == "unreadable"), None):
        yield Finding("Candidates", "problem", "unreadable", host, unreadable["why"], quotes=(unreadable["line"],))
    if exits := sum(op.f == "stopped" and not op.value.get("asked") for op in ops):
        message = f"the candidate exited on its own {plural(exits, 'time')} and was restarted"
        yield Finding("Candidates", "note", "exits", host, message, "If that is unexpected, check its log.")
    paces_ns = [report["gap_ns"] if report.get("folded") else report.get("window_ns", 0) for report in work_reports[1:]]
    if paces_ns and (pace_s := min(paces_ns) / 1e9) > SPARSE_SHARE * lease.duration_s:
        remedy = "Print an ACT line about five times per second. Otherwise brief periods with two leaders go unnoticed."
        yield Finding(
            "Candidates", "note", "sparse-work-reports", host, f"its ACT lines are {pace_s:.1f} s apart", remedy
        )


def _check_lease_failover(ops: Sequence[Op], lease: LeaseTerms) -> Finding:
    """Returns a finding on whether, and how quickly, another candidate took over after the kill."""
    subject, kill = "failover after a kill", smoke_run.fault_op(ops, smoke_run.KILL, "start")
    if kill is None or kill.type != "ok":
        return Finding("Times", "note", "failover-unmeasured", subject, "not measured: the kill did not take effect")
    (killed, *_) = kill.value["hosts"]
    successor = next((op for op in ops if op.f == "act" and op.time > kill.time and op.process != killed), None)
    if successor is None and lease.probed:
        message = "no other host started working as leader; whatever the probe detects may outlive the killed candidate"
        return Finding("Times", "note", "no-failover", subject, message)
    if successor is None:
        remedy = (
            "Check that all candidates compete for the same lock, and that the lease is not longer than you specified."
        )
        return Finding(
            "Times", "problem", "no-failover", subject, f"no other candidate took over from {killed}", remedy
        )
    return smoke_run.against_deadline(
        subject, (successor.time - kill.time) / 1e9, lease.failover_deadline_s, "the deadline"
    )


def _check_guarantees(verdict: Verdict) -> Iterator[Finding]:
    """Yields a finding for each guarantee: not checked, violated, unclear, or not violated."""
    for result in verdict.results:
        if not result.checked:
            yield Finding(
                "Guarantees", "note", "not-enforced", result.name, f"not checked: {'; '.join(result.reasons[:1])}"
            )
        elif result.violations:
            remedy = "Compare this with the logs. Only the candidate that holds the lease may work as leader."
            message = f"violated: {result.violations[0].message}"
            yield Finding("Guarantees", "problem", "violated", result.name, message, remedy)
        elif turns := next((reason for reason in result.inconclusive if reason.code == TURNS_UNCLEAR), None):
            yield Finding("Guarantees", "problem", turns.code, result.name, turns.message)
        else:
            yield Finding("Guarantees", "ok", "not-violated", result.name, "checked, and not violated by a single kill")
