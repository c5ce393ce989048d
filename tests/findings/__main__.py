"""Runs the schedules of docs/findings.md again, and writes there how often they showed what they should, and when.

    python -m tests.findings [--runs N] [NAME ...]

A finding NAME is a plan, NAME.toml, a schedule, NAME.json, and a function here that recognizes it in a run's verdict.
"""

from __future__ import annotations

import argparse
import re
import subprocess
import sys
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

from onethrone.checker.verdict import Verdict, check
from onethrone.harness.systems.zookeeper.txn_log import OUT_OF_ORDER

HERE = Path(__file__).parent
PAGE = HERE.parents[1] / "docs" / "findings.md"
DEADLINE_S = 600


def p4394(verdict: Verdict) -> bool:
    """Synchronization failed, and the log on some server's disk is out of order."""
    signatures = {error.signature for error in verdict.reported_errors}
    return {"NullPointerException in Learner.syncWithLeader", OUT_OF_ORDER} <= signatures


def backoff(verdict: Verdict) -> bool:
    """No leader came within the bound, and connections were silent when the partition was over."""
    return "convergence" in verdict.broken and any("had backed off" in note for note in verdict.notes)


def stale_zxid(verdict: Verdict) -> bool:
    """Acknowledged values were lost."""
    return "durability" in verdict.broken


def nats_votes(verdict: Verdict) -> bool:
    """Some server's disk held a vote, and then none in the same term."""
    return "votes" in verdict.broken


def nats_two_leaders(verdict: Verdict) -> bool:
    """Some server died without the vote that it had given, and one term had two leaders."""
    return {"stored", "unique-leader"} <= set(verdict.broken)


def forgets_term(verdict: Verdict) -> bool:
    """A server went back to an old term after a restart, and acknowledged values were lost."""
    return {"epochs", "durability"} <= set(verdict.broken)


def counts_itself(verdict: Verdict) -> bool:
    """Two of three members were healthy, and elected no leader."""
    return "convergence" in verdict.broken


def overlap(verdict: Verdict) -> bool:
    """Two candidates acted at once, and no pause or clock explains it."""
    return "mutual-exclusion" in verdict.broken


def same_token(verdict: Verdict) -> bool:
    """Two tenures had the same fencing token."""
    return any(violation.code == "token-reused" for violation in verdict.violations)


def revoked_lease(verdict: Verdict) -> bool:
    """A candidate's lease was gone before the time that etcd had promised."""
    return any("my lease is gone" in error.signature for error in verdict.reported_errors)


FINDINGS: dict[str, Callable[[Verdict], bool]] = {
    "p4394": p4394,
    "backoff": backoff,
    "stale-zxid": stale_zxid,
    "forgets-term": forgets_term,
    "stale-voter": forgets_term,
    "counts-itself": counts_itself,
    "nats-votes": nats_votes,
    "nats-two-leaders": nats_two_leaders,
    "kubernetes-cut": overlap,
    "kubernetes-refused": overlap,
    "kazoo-busy": overlap,
    "etcdctl-waiter": same_token,
    "kubernetes-asyncio": overlap,
    "tooz-expired": overlap,
    "etcd-hung-sync": revoked_lease,
}


def run(name: str, results: Path) -> Verdict:
    """One run of a finding's schedule."""
    arguments = ["--plan", f"{HERE / name}.toml", "--schedule", f"{HERE / name}.json", "--results", str(results)]
    command = [sys.executable, "-c", "from onethrone.harness.cli import main; main()", "run", "--quiet", *arguments]
    subprocess.run(command, timeout=DEADLINE_S, check=False)
    return check(results / name / "latest")


def note(page: str, name: str, reproduced: int, runs: int, today: str) -> str:
    """The page with the result in the row of this finding: its last two cells are how often, and when."""
    row = re.compile(rf"^(\|.*findings/{name}\.json.*)\|[^|]*\|[^|]*\|$", re.MULTILINE)
    changed, rows = row.subn(rf"\1| {reproduced} of {runs} | {today} |", page)
    if rows != 1:
        sys.exit(f"{PAGE}: there is not one row of {name}")
    return changed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", default=list(FINDINGS), help="findings; all of them by default")
    parser.add_argument("--runs", type=int, default=3, help="runs of each")
    parser.add_argument("--results", type=Path, default=Path("build/findings"))
    options = parser.parse_args()
    for name in options.names:
        reproduced = sum(FINDINGS[name](run(name, options.results)) for _ in range(options.runs))
        today = datetime.now(UTC).strftime("%Y-%m-%d")
        PAGE.write_text(note(PAGE.read_text(encoding="utf-8"), name, reproduced, options.runs, today), encoding="utf-8")
        print(f"{name}: {reproduced} of {options.runs} runs")


if __name__ == "__main__":
    main()
