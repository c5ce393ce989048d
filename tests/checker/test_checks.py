"""A plug-in takes part in the verdict and the conclusion of the runs that name it, and of no others."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from onethrone.checker import catalog
from onethrone.checker.checks import Checks, VerdictPart
from onethrone.checker.facts.table import Table
from onethrone.checker.interface import Guarantee, ViolationType
from onethrone.checker.model.levels import ALWAYS_WARNING, WarningPolicy
from onethrone.checker.model.results import Result
from onethrone.checker.verdict import Verdict, check
from onethrone.checker.violations.findings import Findings
from onethrone.harness.report.conclusion import conclusion
from onethrone.harness.report.wording import TerminalRow, VerdictWording
from onethrone.harness.results import run_op, verdict_file
from onethrone.plugin import Plugin, Reporting
from tests.support.plugins import installed_plugins

HISTORIES = Path(__file__).parents[1] / "histories"
PLAIN = HISTORIES / "good-run.jsonl"
BACKLOG = ViolationType(
    code="backlog", severity="medium", title="a backlog", impact=lambda _: "The queue grew", levels=ALWAYS_WARNING
)


def check_queue(table: Table) -> Result:
    findings = Findings(table, "short-queue")
    findings.add(BACKLOG, "12 messages waited", [1], ["n1"], 1)
    return findings.result({})


class QueuePart(VerdictPart):
    longest_queue: int = 0


class QueueChecks(Checks):
    guarantees = (
        Guarantee(
            name="short-queue",
            statement="It stays short.",
            category="safety",
            check=check_queue,
            violation_types=(BACKLOG,),
            rank=15,
        ),
    )
    part_type = QueuePart

    def amend(self, guarantee: Guarantee) -> Guarantee:
        return replace(guarantee, applies_to=lambda _: False) if guarantee.name == "votes" else guarantee

    def part(self, table: Table) -> QueuePart:
        return QueuePart(12)


def queue_wording(verdict: Verdict) -> VerdictWording:
    return VerdictWording(rows=[TerminalRow("Queue", ["12 messages"])], untested=[(1, "a full queue")])


@pytest.fixture
def history(tmp_path: Path) -> Iterator[Path]:
    """Installs the plug-in, and returns a copy of the plain history that names it."""
    first, _, rest = PLAIN.read_text().partition("\n")
    run, path = json.loads(first), tmp_path / "history.jsonl"
    run["value"]["plugins"] = ["queue"]
    path.write_text(f"{json.dumps(run)}\n{rest}")
    with installed_plugins(
        Plugin(name="queue", summary="", checks=(QueueChecks,), report=(Reporting(wording=lambda: queue_wording),))
    ):
        yield path


def test_only_a_run_that_names_the_plugin_gets_its_guarantees(history: Path) -> None:
    used, plain = ([result.name for result in check(path).results[:4]] for path in (history, PLAIN))
    assert used == ["unique-leader", "short-queue", "epochs", "stored"]
    assert plain == ["unique-leader", "epochs", "votes", "stored"]
    assert catalog.guarantee_of("backlog") == "short-queue"


def test_failing_on_the_code_of_an_unused_plugin_is_inconclusive(history: Path) -> None:
    policy = WarningPolicy(fail_on=("backlog",))
    assert [check(path, policy=policy).outcome for path in (history, PLAIN)] == ["failed", "inconclusive"]


def test_a_part_is_saved_and_read_again(history: Path) -> None:
    file = history.with_name("results.json")
    verdict_file.write(check(history), file)
    saved = verdict_file.read(file)
    assert json.loads(file.read_text())["longest_queue"] == 12
    assert saved is not None
    assert (saved.plugins, saved.parts.get(QueuePart)) == (("queue",), QueuePart(12))


def test_the_conclusion_has_the_words_of_the_plugin(history: Path) -> None:
    text = " ".join(conclusion(history, check(history)).split())
    for expected in ("PASSED WITH WARNINGS: the queue grew", "Queue 12 messages Tested", "Not tested a full queue"):
        assert expected in text


@pytest.mark.usefixtures("history")
def test_a_history_does_not_name_the_guarantees_of_unused_plugins() -> None:
    value = {"unjudged": ["votes", "short-queue"]}
    assert run_op.with_plugins(value, []) == {"unjudged": ["votes"]}
    assert run_op.with_plugins(value, ["queue"]) == value | {"plugins": ["queue"]}


@pytest.mark.slow
def test_checking_a_plain_history_and_printing_its_conclusion_load_no_plugin() -> None:
    program = """
import pathlib, sys
from onethrone.checker.verdict import check
from onethrone.harness.report.conclusion import conclusion
for path in map(pathlib.Path, sys.argv[1:]):
    conclusion(path, check(path))
print(*(name for name in sys.modules if name.startswith("onethrone.plugins.")))
"""
    histories = [PLAIN, HISTORIES / "bad-acknowledged-value-lost.jsonl", HISTORIES / "inconclusive-cut-off.jsonl"]
    loaded = subprocess.check_output([sys.executable, "-c", program, *histories], text=True, timeout=60).split()
    assert [name for name in loaded if name.split(".")[3:] not in ([], ["plugin"])] == []
