"""The programs in examples/kafka/applications get the right verdicts on real Kafka (docs/kafka.md)."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from onethrone.checker.verdict import Verdict
from onethrone.plugins.applications.checker.verdict_part import summaries_of
from tests.support.lab_runs import run_and_check, uncertain_reasons
from tests.support.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.kafka, pytest.mark.timeout(1300)]
EXAMPLES = ROOT / "examples/kafka"


STUCK_CONSUMERS = {
    "orders.py": (
        "        (ORDERS / message.value().decode()).touch()",
        """        import time
        Path("began").open("a").close()
        if time.time() - Path("began").stat().st_mtime > 15 and not Path("was-stuck").exists():
            Path("was-stuck").touch()
            threading.Event().wait()
""",
    ),
    "Orders.java": (
        "                new File(ORDERS, record.value()).createNewFile();",
        """                var began = new File("began");
                began.createNewFile();
                if (System.currentTimeMillis() - began.lastModified() > 15_000
                        && new File("was-stuck").createNewFile()) {
                    new Semaphore(0).acquireUninterruptibly();
                }
""",
    ),
}
"""Code to insert before a line, so that each consumer gets stuck 15 s after its first order, until it restarts."""


def copy_of_programs(folder: Path) -> Path:
    return shutil.copytree(EXAMPLES / "applications", folder / "programs", ignore=shutil.ignore_patterns("target"))


def run(programs: Path, applications: list[str], schedule: Path | None = None) -> Verdict:
    if any(name.startswith("java") for name in applications):
        subprocess.run(["mvn", "-q", "dependency:copy-dependencies"], cwd=programs, check=True, timeout=300)
    options = [f"--application {programs}/{name}.toml" for name in applications]
    if schedule:
        options.append(f"--schedule {schedule}")
    verdict = run_and_check(programs / "results", f"run --system kafka --set controllers=1 {' '.join(options)}")
    assert not uncertain_reasons(verdict)
    return verdict


@pytest.mark.parametrize(("order", "lost_by"), [("commit-first", {"application"}), ("store-first", set())])
def test_a_consumer_that_is_killed_at_work_loses_orders_if_it_commits_first(order, lost_by, tmp_path: Path) -> None:
    programs = copy_of_programs(tmp_path)
    for name, (line, inserted) in STUCK_CONSUMERS.items():
        (programs / name).write_text((programs / name).read_text().replace(line, inserted + line))
    schedule = tmp_path / "kill.toml"
    schedule.write_text('fault = [{ type = "kill", targets = "application", at = "30s", for = "3s" }]')

    verdict = run(programs, [f"java-{order}", f"python-{order}"], schedule)

    assert {violation.code for violation in verdict.violations} == ({"lost-write"} if lost_by else set())
    assert [set(summary.lost_by) for summary in summaries_of(verdict)] == [lost_by, lost_by]


def test_consumers_that_store_first_pass(tmp_path: Path) -> None:
    verdict = run(copy_of_programs(tmp_path), ["java-store-first", "python-store-first"])
    assert verdict.valid is True
    assert verdict.scenarios["killed-application"].reached
    assert [summary.lost for summary in summaries_of(verdict)] == [0, 0]


def test_lost_replies_cause_duplicates_unless_the_producer_is_idempotent(tmp_path: Path) -> None:
    verdict = run(copy_of_programs(tmp_path), ["plain", "idempotent"], EXAMPLES / "lost-replies.toml")
    summaries = {summary.name: summary for summary in summaries_of(verdict)}
    assert verdict.valid is True
    assert summaries["plain"].duplicated
    assert summaries["idempotent"].duplicated == 0


def test_a_leader_that_only_loses_its_clients_is_not_replaced(tmp_path: Path) -> None:
    verdict = run(copy_of_programs(tmp_path), ["idempotent"], EXAMPLES / "leader-without-clients.toml")
    (summary,) = summaries_of(verdict)
    assert verdict.valid is True
    assert summary.lost == 0
    longest = max(summary.outages, key=lambda outage: outage.until - outage.since)
    assert not longest.is_failover
    assert longest.until - longest.since > 35e9  # the fault lasts 36 s
