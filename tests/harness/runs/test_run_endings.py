"""However a run ends, its exit code, results.json, report, terminal and `serve` say the same.

Only the hosts are replaced: by a forged history, and the error that ended the run.
"""

from __future__ import annotations

import json
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from onethrone.checker import catalog
from onethrone.checker.model.election_kinds import AMONG_SERVERS
from onethrone.checker.verdict import check
from onethrone.harness import HarnessError, UsageError
from onethrone.harness.runs import checking
from onethrone.harness.runs import run as runs
from onethrone.harness.runs.phases.prepare import RunAttempt
from tests.checker.history_builder import HistoryBuilder, good
from tests.support.outputs import HEADLINE_BY_WORD, VALID_BY_WORD, assert_pages_show, command, facts

Change = Callable[[HistoryBuilder], object]
RUN = ("run", "--hosts", "lab:3", "--seed", "1", "--quiet", "--results")


class Ending(NamedTuple):
    """How a good run is changed and ended, and what every output must say of it."""

    changes: list[Change]
    word: str
    code: int
    says: str
    error: BaseException | None = None


def stated(**fields: Any) -> Change:
    return lambda builder: builder.ops[0].value.update(fields)


def ended(**fields: Any) -> Change:
    return lambda builder: builder.ops[-1].value.update(fields)


def without(*fs: str) -> Change:
    def change(builder: HistoryBuilder) -> None:
        builder.entries = [entry for entry in builder.entries if entry[2].f not in fs]

    return change


def two_leaders(builder: HistoryBuilder) -> None:
    builder.lead("n1", epoch=1, at=1.4)


def no_leader(builder: HistoryBuilder) -> None:
    builder.entries = HistoryBuilder(3).entries
    builder.end(at=1.0)


FAILED, CTRL_C = HarnessError("no host is left"), KeyboardInterrupt("interrupted by SIGINT")
FAILURE_LINES: dict[object, list[str]] = {
    None: [],
    FAILED: ["Onethrone could not finish the run: no host is left"],
    CTRL_C: ["Interrupted by SIGINT."],
}
EARLY, PLANTED = ended(complete=False, reason="it was stopped"), stated(bug="half-quorum")
LOSSY = {host: {"sent": 10, "received": 9} for host in ("n1", "n2", "n3")}

ENDINGS = {
    "passed": Ending([], "passed", 0, "had one leader"),
    "failed": Ending([two_leaders], "failed", 1, "unique-leader"),
    "no leader": Ending([no_leader], "inconclusive", 2, "no leader was ever elected"),
    "no fault": Ending([without("kill", "partition", "stopped")], "inconclusive", 2, "no fault was confirmed"),
    "no write": Ending([without("create", "read-all")], "inconclusive", 2, "acknowledged"),
    "no final read": Ending([without("read-all")], "inconclusive", 2, "durability"),
    "no recovery phase": Ending([lambda builder: builder.drop("phase", at=5.0)], "inconclusive", 2, "convergence"),
    "nothing is checked": Ending(
        [stated(unjudged=list(catalog.guarantees_of(AMONG_SERVERS)))], "inconclusive", 2, "no guarantee is enforced"
    ),
    "events are missing": Ending([ended(streams=LOSSY)], "inconclusive", 2, "10 events but 9 arrived"),
    "events are not counted": Ending([ended(streams={})], "inconclusive", 2, "number of events"),
    "hindered": Ending([ended(hindered={"n1": "n1 cannot reach n2"})], "inconclusive", 2, "n1 cannot reach n2"),
    "incomplete": Ending([EARLY], "inconclusive", 2, "ended early"),
    "cut off": Ending([without("end")], "inconclusive", 255, "truncated", FAILED),
    "the harness failed": Ending([EARLY], "inconclusive", 255, "ended early", FAILED),
    "failed after a violation": Ending([two_leaders, EARLY], "failed", 1, "unique-leader", FAILED),
    "failed after the last op": Ending([], "inconclusive", 255, "no host is left", FAILED),
    "interrupted": Ending([EARLY], "inconclusive", 130, "ended early", CTRL_C),
    "interrupted after a violation": Ending([two_leaders, EARLY], "failed", 1, "unique-leader", CTRL_C),
    "interrupted after the last op": Ending([], "inconclusive", 130, "SIGINT", CTRL_C),
    "planted bug found": Ending([PLANTED, two_leaders], "failed", 1, "unique-leader"),
    "planted bug not found": Ending([PLANTED], "passed", 0, "had one leader"),
}


def forge(monkeypatch: pytest.MonkeyPatch, changes: list[Change] | None, error: BaseException | None = None) -> None:
    """Let every run write a good history with these changes (None: no history), and then raise the error."""

    def execute_run(run: RunAttempt, _: object) -> None:
        if changes is not None:
            builder = good()
            for change in changes:
                change(builder)
            builder.write(run.folder.history)
            run.folder.begin()
        if error:
            raise error

    monkeypatch.setattr(runs, "run_on_hosts", execute_run)


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize("name", ENDINGS)
def test_every_output_of_a_run_gives_the_same_verdict(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    ending = ENDINGS[name]
    forge(monkeypatch, ending.changes, ending.error)
    code, out, _ = command(capsys, *RUN, tmp_path, "-v")
    folder = (tmp_path / "latest").resolve()
    results = json.loads((folder / "results.json").read_bytes())
    assert (code, results["valid"]) == (ending.code, VALID_BY_WORD[ending.word])
    *failure, sentence, report = out.splitlines()
    assert (sentence, report) == (results["summary"], str(folder / "report.html"))
    assert sentence.startswith(f"{HEADLINE_BY_WORD[ending.word]}: ")
    assert ending.says in sentence
    assert failure == FAILURE_LINES[ending.error]
    violations = check(folder).violations
    assert_pages_show(folder, ending.word, sentence, violations[0].message if violations else sentence)
    assert ("planted bug half-quorum" in facts(folder)["system"]) == (PLANTED in ending.changes)


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    ["passed", "failed", "no leader", "failed after the last op", "interrupted", "interrupted after a violation"],
)
def test_the_brief_output_and_json_give_that_verdict_too(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    ending = ENDINGS[name]
    failure = FAILURE_LINES[ending.error]
    forge(monkeypatch, ending.changes, ending.error)
    code, out, _ = command(capsys, *RUN, tmp_path, "--quiet")
    results = json.loads((tmp_path / "latest/results.json").read_bytes())
    assert (code, out.splitlines()[: len(failure)]) == (ending.code, failure)
    assert out.splitlines()[len(failure)].startswith(f"{HEADLINE_BY_WORD[ending.word]}: ")

    code, out, _ = command(capsys, *RUN, tmp_path, "--json")
    printed = json.loads(out)
    assert (code, printed["valid"], printed["summary"]) == (ending.code, results["valid"], results["summary"])
    assert printed["failure"] == str(ending.error or "")


@pytest.mark.parametrize(("changes", "expected"), [([], 130), ([two_leaders], 1)], ids=["passed", "failed"])
def test_ctrl_c_while_the_report_is_written_keeps_a_proven_violation(
    changes: list[Change],
    expected: int,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    forge(monkeypatch, changes)
    monkeypatch.setattr(checking, "report_run", lambda *_: signal.raise_signal(signal.SIGINT))
    assert command(capsys, *RUN, tmp_path)[0] == expected


@pytest.mark.parametrize(("error", "expected"), [(UsageError("n1 is unusable"), 254), (FAILED, 255), (CTRL_C, 130)])
def test_no_output_gives_a_verdict_if_nothing_ran(
    error: BaseException,
    expected: int,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    forge(monkeypatch, None, error)
    code, out, err = command(capsys, *RUN, tmp_path / "results")
    assert (code, out) == (expected, "")
    assert str(error).removesuffix(" by SIGINT") in err
    assert {file.name for file in tmp_path.rglob("*") if file.is_file()} <= {"plan.toml", "controller.log"}


@pytest.mark.slow
@pytest.mark.parametrize(
    "changes", [[], [two_leaders], [ended(complete=False)]], ids=["passed", "failed", "inconclusive"]
)
def test_every_output_of_a_run_gives_the_same_outage_and_what_could_not_be_tested(
    changes: list[Change], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    forge(monkeypatch, [stated(impossible_faults={"delay": "no netem"}), *changes])
    junit, summary, run = tmp_path / "junit.xml", tmp_path / "summary.md", tmp_path / "latest"
    _, out, _ = command(capsys, *RUN, tmp_path, "-v", "--junit", junit, "--summary", summary)
    printed = [command(capsys, *words)[1] for words in (("check", run, "-v"), ("report", run, "--to", "md"))]
    for output in (out, *printed, junit.read_text(), summary.read_text()):
        assert "Longest time without a leader: 630 ms. Longest time without an acknowledged write: 610 ms." in output
        assert "Not supported here: the delay fault" in output
    first_screen = (run / "report.html").read_text().partition('<section id="timeline"')[0]
    for words in (">630 ms</a></dd>", ">610 ms</a></dd>", "Not supported here: the delay fault."):
        assert words in first_screen


CLAUSES = {"unique-leader": "one leader each", "convergence": "within the deadline", "durability": "was lost"}


@pytest.mark.slow
@pytest.mark.parametrize("unchecked", CLAUSES)
def test_a_summary_does_not_claim_what_was_not_checked(
    unchecked: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    forge(monkeypatch, [stated(unjudged=[unchecked])])
    brief = command(capsys, *RUN, tmp_path)[1]
    gap = {"unique-leader": "two leaders", "convergence": "failover", "durability": "lost writes"}[unchecked]
    # The ledger counts lost writes even if `durability` is not enforced.
    assert (f"Not tested  {gap} (" in brief) is (unchecked != "durability")
    assert "none lost" in brief
    code, out, _ = command(capsys, *RUN, tmp_path, "-v")
    assert code == 0
    assert [guarantee for guarantee, clause in CLAUSES.items() if clause not in out] == [unchecked]
    assert unchecked in out.partition("Not supported here: ")[2].partition(".")[0]


@pytest.mark.parametrize("error", [FAILED, CTRL_C], ids=["error", "Ctrl-C"])
def test_a_longer_run_is_not_suggested_after_a_run_that_did_not_finish(
    error: BaseException, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    forge(monkeypatch, [lambda builder: builder.drop("phase", at=5.0), EARLY], error)
    command(capsys, *RUN, tmp_path)
    (tmp_path / "latest" / "schedule.json").touch()
    _, out, _ = command(capsys, "check", tmp_path / "latest")
    assert out.splitlines()[-1].split()[:4] == ["Next", "onethrone", "run", "--schedule"]
