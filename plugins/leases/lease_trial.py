"""Finds out whether a program follows a shortened lease, by running it with one.

Any program gets `ONETHRONE_LEASE_S`, but many have a lease duration of their own. With shortened deadlines, those would
fail although they are correct. So a short run on this machine cuts the first holder off from the lock service, and
measures how long a standby takes to start working. The program follows if that is nearer to the short lease than to the
normal one. If no standby takes over, as with a lock that never expires, the time until the holder stops counts instead.
"""

from __future__ import annotations

from pathlib import Path

import tomli_w

from onethrone.checker import history
from onethrone.checker.history import Op
from onethrone.harness.plan import speedup, trust
from onethrone.harness.plan.schema import Plan, host_names, system_of
from onethrone.harness.runs.series.child import ChildProcess, exit_reason, stop_all
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.terminal.progress import current as current_progress
from onethrone.plugins.leases.nemesis.break_requests import LOSE_REQUEST, BreakRequests
from onethrone.plugins.leases.runs.experiment_suitability import why_impossible
from onethrone.plugins.leases.systems.parts import terms_of

NORMAL_LEASES, MARGIN_S = 1.5, 3.0
"""How long the trial waits for a standby: long enough for a program that keeps its normal lease."""
TRIAL_S = 1800.0
"""Maximum seconds for the trial beyond that wait. It may have to download the lock service."""
END_S = 30.0


def why_not_followed(fast: Plan, *, needs_proof: bool) -> str | None:
    """Returns why the plan's shortened lease cannot be used, or None if it can, or if the plan shortens no lease.

    A trial in which no candidate works shows nothing. That is only a reason with `needs_proof`.
    """
    short, normal = (terms_of(system_of(plan).profile()) for plan in (fast, fast.with_key(speedup.KEY, 1.0)))
    if short is None or normal is None or short.duration_s >= normal.duration_s:
        return None
    with files.temporary_folder() as scratch, current_progress().working("trying a shorter lease"):
        code = _run(fast, NORMAL_LEASES * normal.duration_s + MARGIN_S, scratch)
        recorded = next(scratch.glob("results/*/2*/history.jsonl"), None)
        took_s = _handover_s(list(history.read(recorded))) if recorded else None
        if took_s is None:
            problem = f"a trial with a lease of {short.duration_s:g} s showed no leader ({exit_reason(code, scratch)})"
            return problem if needs_proof else None
    if took_s < (short.duration_s + normal.duration_s) / 2:
        return None
    return (
        f"the program does not seem to use ONETHRONE_LEASE_S: with a lease of {short.duration_s:g} s, "
        f"an isolated leader kept its role for {took_s:.1f} s"
    )


def _run(fast: Plan, wait_s: float, scratch: Path) -> int:
    """Isolates the first holder until it is replaced, for at most `wait_s`. Returns the run's exit code."""
    isolation = {"type": "partition", "shape": "isolate"}
    if why_impossible(fast) is None:  # this needs no lab, and so is quicker
        isolation = {"type": BreakRequests.name, "how": LOSE_REQUEST}
    fault = isolation | {"targets": "working", "at": 0.1, "until": "converged"}
    (scratch / "schedule.toml").write_text(tomli_w.dumps({"fault": [fault]}), encoding="utf-8")
    trust.write(scratch / "plan.toml", fast.to_toml())
    argv = ["command", "run", "--plan", str(scratch / "plan.toml"), "--schedule", str(scratch / "schedule.toml")]
    argv += ["--quiet", "--hosts", f"lab:{len(host_names(fast))}", "--results", str(scratch / "results")]
    child = ChildProcess([*argv, "--failover-deadline", f"{wait_s:g}s"], scratch, END_S)
    child.allow(wait_s + TRIAL_S, "the trial")
    try:
        return child.wait()
    finally:
        stop_all([child])


def _handover_s(ops: list[Op]) -> float | None:
    """Returns the seconds from the isolation to a standby's first work, or else to the holder's last work."""
    times = [op.time for op in ops if op.f in ("partition", BreakRequests.name) and op.type == "ok"]
    work = [op for op in ops if op.f == "act"]
    if len(times) < 2 or not work or work[0].time > times[0]:
        return None
    since, until = times[0], times[-1]
    holder = [op for op in work if op.time <= since][-1].process
    during = [op for op in work if since < op.time <= until]
    takeover = next((op.time for op in during if op.process != holder), None)
    return ((takeover or max((op.time for op in during), default=since)) - since) / 1e9
