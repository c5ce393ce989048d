"""The rules of `make recall`, without a library or a lab."""

from __future__ import annotations

import re
import shutil
import threading
import tomllib
from dataclasses import replace
from pathlib import Path

import pytest

from onethrone.checker.verdict import check
from onethrone.harness import UsageError
from onethrone.harness.results import verdict_file
from tests.findings.__main__ import PAGE
from tests.findings.rows import FINDINGS, HERE, Run
from tests.recall import attempts, libraries
from tests.recall.__main__ import FILE, RECORDED, choose, main, parse, show, unsettled
from tests.recall.attempts import CAMPAIGN, FAILED, INCONCLUSIVE, PASSED, RUNS, Attempt
from tests.recall.bugs import REAL_BUGS, TRIGGERED, Bug, bug_of, known_bugs
from tests.recall.search import Search, control_result

MUTANT = Bug("planted", "library", 1, "library.toml", is_planted=True)
LOSES_WRITES = replace(MUTANT, symptom=lambda run: "durability" in run.verdict.violated)
GOOD, CUT_OFF = "good-run", "inconclusive-cut-off"
TWO_LEADERS, LOST = "bad-two-leaders-in-one-epoch", "bad-acknowledged-value-lost"
RELEASES = 'affected = "1.0"\nfixed = "1.1"\nreport = "https://example.com/1"\n'


def run_of(history: str) -> Run:
    file = HERE.parent / "histories" / f"{history}.jsonl"
    return Run(file, check(file))


def test_every_bug_has_its_own_name_and_seed_and_a_real_one_has_a_row() -> None:
    bugs = known_bugs()
    assert len({bug.name for bug in bugs}) == len({bug.seed for bug in bugs}) == len(bugs)
    assert {bug.name for bug in bugs} & set(FINDINGS) == {bug.name for bug in REAL_BUGS}


def test_a_build_edits_what_it_fetched_and_follows_its_recipe(tmp_path: Path) -> None:
    folder, target = tmp_path / "library", tmp_path / "built"
    folder.mkdir()
    for put, program in (("!@@", "x f !x x\n"), ("y", "x f y x\n")):
        edit = f'{{ file = "source", after = "f", find = "x", put = "{put}" }}'
        steps = 'fetch = "echo x f x x > source"\nbuild = "cp source program"\n'
        (folder / libraries.RECIPE).write_text(f'{steps}bugs.a = {{ title = "", seed = 1, edits = [{edit}] }}')
        libraries.build(folder, target)
        assert (target / "program").read_text() == program


@pytest.mark.parametrize(("find", "after"), [("z", ""), ("x", ""), ("x", "z"), ("f", "x"), ("f", "g")])
def test_an_edit_whose_place_is_missing_or_ambiguous_is_refused(find: str, after: str) -> None:
    with pytest.raises(UsageError) as error:
        libraries.Edit("source", find, "y", after).applied_to("x f x g")
    assert error.value.where == "source"


@pytest.mark.parametrize(("bug", "find", "failed"), [(MUTANT, TWO_LEADERS, 1), (LOSES_WRITES, LOST, 2)])
def test_the_find_is_the_first_failed_run_with_the_symptom(bug: Bug, find: str, failed: int, tmp_path: Path) -> None:
    attempt = Attempt(bug.name, CAMPAIGN, 600)
    search = Search(bug, attempt, tmp_path, threading.Event())
    for history in (GOOD, CUT_OFF, TWO_LEADERS, LOST):
        folder = tmp_path / CAMPAIGN / "library" / "20261230T060000Z" / "runs" / "h00001" / history
        folder.mkdir(parents=True)
        verdict_file.write(run_of(history).verdict, folder / "results.json")
        search.note_new_runs()
    assert Path(attempt.find).name == find
    assert attempt.runs == {"passed": 1, "inconclusive": 1, "failed": failed}


def test_a_real_bug_is_not_credited_with_the_violation_of_another() -> None:
    file = HERE / "recorded" / "backoff.jsonl.gz"
    run = Run(file, check(file))
    assert [bug.name for bug in REAL_BUGS if bug.shows_in(run)] == ["backoff"]


@pytest.mark.parametrize(
    ("bug", "history", "result"),
    [
        (MUTANT, GOOD, PASSED),
        (MUTANT, CUT_OFF, INCONCLUSIVE),
        (MUTANT, TWO_LEADERS, FAILED),
        (LOSES_WRITES, TWO_LEADERS, PASSED),
        (LOSES_WRITES, LOST, FAILED),
    ],
)
def test_a_find_counts_only_if_its_control_passes(bug: Bug, history: str, result: str) -> None:
    assert control_result(bug, run_of(history), []) == result
    assert Attempt(bug.name, RUNS, 0, find="run", controls=[result]).is_found == (result == PASSED)


def bug_in_recipe(keys: str, folder: Path) -> Bug:
    (folder / libraries.RECIPE).write_text(f'switch = "release={{mutant}}"\n[bugs.a]\ntitle = ""\nseed = 1\n{keys}')
    return bug_of("a", "library", libraries.recipe_of(folder))


def test_the_control_of_a_real_bug_in_a_recipe_differs_only_in_its_release(tmp_path: Path) -> None:
    bug = bug_in_recipe(f'{RELEASES}options = ["--set", "lock=fair"]', tmp_path)
    assert bug.options[2:] == ["--set", "release=1.0", "--set", "lock=fair"]
    assert (bug.cure, bug.is_planted) == ("release=1.1", False)
    assert bug_in_recipe("", tmp_path).is_planted


@pytest.mark.parametrize("key", ["affected", "fixed", "report"])
def test_a_real_bug_needs_both_releases_and_a_report(key: str, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="needs all three"):
        bug_in_recipe(RELEASES.replace(key, f"# {key}"), tmp_path)


@pytest.mark.parametrize(
    ("keys", "finds"),
    [
        ("", [TWO_LEADERS, LOST]),
        ('violates = ["durability"]', [LOST]),
        ('faults = ["dns", "partition"]', [TWO_LEADERS, LOST]),
        ('faults = ["dns"]', []),
    ],
)
def test_which_failed_runs_show_a_real_bug_in_a_recipe(keys: str, finds: list[str], tmp_path: Path) -> None:
    bug = bug_in_recipe(RELEASES + keys, tmp_path)
    assert [history for history in (GOOD, CUT_OFF, TWO_LEADERS, LOST) if bug.shows_in(run_of(history))] == finds


@pytest.mark.parametrize(("logged", "is_find"), [("epoch 7 is too old", True), ("the disk is full", False)])
def test_a_recipe_can_require_a_log_line(logged: str, is_find: bool, tmp_path: Path) -> None:
    (tmp_path / "n2").mkdir()
    (tmp_path / "n2" / "server.log").write_text(f"{logged}\n")
    bug = bug_in_recipe(RELEASES + r"logs = 'epoch \d+ is too old'", tmp_path)
    assert bug.shows_in(Run(tmp_path, run_of(LOST).verdict)) is is_find


@pytest.mark.parametrize(("logged", "is_find"), [(TRIGGERED, True), ("the disk is full", False)])
def test_a_planted_bug_that_was_not_triggered_is_not_found(logged: str, is_find: bool, tmp_path: Path) -> None:
    (tmp_path / "services" / "sentinel1").mkdir(parents=True)
    (tmp_path / "services" / "sentinel1" / "service.log").write_text(f"{logged}\n")
    shutil.copy(run_of(LOST).folder, tmp_path / "history.jsonl")
    bug = bug_in_recipe("edits = [{ file = 'a.c', find = 'a', put = '@@ || mutant_differs(\"a\")' }]", tmp_path)
    run = Run(tmp_path, run_of(LOST).verdict)
    assert bug.is_found_in(run) is is_find
    assert control_result(bug, run, []) == FAILED


def test_a_run_that_looks_like_a_known_bug_can_show_a_real_bug_but_no_planted_one(tmp_path: Path) -> None:
    file = HERE / "recorded" / "backoff.jsonl.gz"
    run = Run(file, check(file))
    assert bug_in_recipe(RELEASES, tmp_path).shows_in(run)
    assert not bug_in_recipe("", tmp_path).shows_in(run)


@pytest.mark.parametrize(
    ("histories", "is_found"),
    [
        ([GOOD, CUT_OFF, GOOD], True),
        ([TWO_LEADERS] * 3, True),  # the fixed release has another bug
        ([GOOD, GOOD, LOST], False),
        ([CUT_OFF] * 3, False),
    ],
)
def test_a_real_bug_counts_unless_its_schedule_has_the_same_symptom_on_the_fixed_release(
    histories: list[str], is_found: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    runs = map(run_of, [LOST, *histories])
    monkeypatch.setattr(Search, "_run_once", lambda *_: Run(tmp_path / "run", next(runs).verdict))
    attempt = Attempt("a", RUNS, 0)
    Search(Bug("a", "library", 1, "library.toml", cure="release=1.1"), attempt, tmp_path, threading.Event()).run()
    assert (attempt.is_found, len(attempt.controls)) == (is_found, 3)


@pytest.mark.parametrize(("is_real", "is_expected", "code"), [(True, False, 0), (True, True, 1), (False, False, 1)])
def test_a_failed_control_is_an_error_unless_it_is_why_a_real_bug_is_a_known_miss(
    is_real: bool, is_expected: bool, code: int
) -> None:
    bug = replace(MUTANT, is_planted=not is_real, is_expected=is_expected)
    assert show([bug], [Attempt(bug.name, CAMPAIGN, 600, find="run", controls=[FAILED])]) == code


def test_each_recipe_builds_the_releases_of_its_real_bugs() -> None:
    for folder in libraries.folders():
        recipe = libraries.recipe_of(folder)
        releases = {release for bug in recipe.bugs.values() if bug.affected for release in (bug.affected, bug.fixed)}
        assert releases <= set(re.findall(r"\d+(?:\.\d+)+", recipe.build)), folder.name


def test_the_edits_of_the_redisson_example_still_apply() -> None:
    recipe = libraries.recipe_of(libraries.HERE / "redisson")
    text = (libraries.ROOT / recipe.includes[0] / recipe.edits[0].file).read_text(encoding="utf-8")
    for edit in recipe.edits:
        text = edit.applied_to(text)
    assert "getFairLock" in text


def test_it_resumes_with_the_bugs_that_lack_such_a_result(tmp_path: Path) -> None:
    made = [
        Attempt("never-syncs", CAMPAIGN, 600),
        Attempt("votes-twice", CAMPAIGN, 60, find="run", controls=[FAILED]),
        Attempt("figure-8", CAMPAIGN, 600, error="interrupted"),
        Attempt("applies-twice", CAMPAIGN, 60),
        Attempt("backoff", RUNS, 0, find="run"),
    ]
    for attempt in made:
        attempts.append(tmp_path / FILE, attempt)
    names, results = [attempt.bug for attempt in made], ["--results", str(tmp_path)]
    bugs = choose(names, [])
    assert [bug.name for bug in unsettled(bugs, parse(results))] == names[2:]
    assert unsettled(bugs, parse([*results, "--again"])) == bugs
    assert [main([name, "--show", *results]) for name in names] == [1, 1, 2, 0, 2]


@pytest.mark.parametrize(
    ("found", "missed", "exit_code"),
    [
        (["never-syncs"], ["figure-8"], 0),
        (["figure-8"], ["never-syncs"], 0),
        (["votes-twice"], ["never-syncs", "figure-8"], 1),
        ([], ["lock-result-ignored"], 0),  # it may take thirty minutes
    ],
)
def test_it_fails_if_it_finds_fewer_bugs_than_expected(
    found: list[str], missed: list[str], exit_code: int, tmp_path: Path
) -> None:
    for name in found:
        attempts.append(tmp_path / FILE, Attempt(name, CAMPAIGN, 600, find="run", controls=[PASSED]))
    for name in missed:
        attempts.append(tmp_path / FILE, Attempt(name, CAMPAIGN, 600))
    assert main([*found, *missed, "--show", "--results", str(tmp_path)]) == exit_code


def test_the_edits_of_patronis_system_file_still_apply() -> None:
    recipe = libraries.recipe_of(libraries.HERE / "patroni")
    text = (libraries.ROOT / recipe.includes[0] / "system.toml").read_text(encoding="utf-8")
    for edit in recipe.edits:
        if edit.file == "system.toml":
            text = edit.applied_to(text)
    assert "MUTANT={mutant}" in tomllib.loads(text)["start"]


def test_the_workflow_searches_for_every_bug() -> None:
    workflow = (libraries.ROOT / ".github/workflows/ci.yml").read_text(encoding="utf-8")
    (matrix,) = re.findall(r"library: \[([^]]*)\]", workflow)
    assert set(matrix.split(", ")) == {bug.library for bug in known_bugs()}


def test_the_track_record_shows_the_recorded_attempts() -> None:
    page = PAGE.read_text(encoding="utf-8")
    assert attempts.with_column(page, attempts.read(RECORDED)) == page
    made = [Attempt("backoff", CAMPAIGN, 600), Attempt("backoff", CAMPAIGN, 600, took_s=90, find="run")]
    (row,) = set(attempts.with_column(page, made).splitlines()) - set(attempts.with_column(page, []).splitlines())
    assert "backoff.json" in row
    assert "| 1.5 min (1 of 2) |" in row


def test_a_campaign_goes_on_after_a_find_that_the_fixed_release_has_too(monkeypatch, tmp_path: Path) -> None:
    sessions = []
    controls = iter([FAILED, PASSED, PASSED, PASSED])

    def follow(_, length_s, *options, stops_at_find=True):
        sessions.append((length_s, "--resume" in options, stops_at_find))
        attempt.find, attempt.took_s = f"run-{len(sessions)}", attempt.took_s + 100

    monkeypatch.setattr(Search, "_follow_campaign", follow)
    monkeypatch.setattr(Search, "_run_once", lambda *_: None)
    monkeypatch.setattr("tests.recall.search.control_result", lambda *_: next(controls))
    attempt = Attempt("a", CAMPAIGN, 600)
    bug = Bug("a", "library", 1, "library.toml", cure="release=1.1")
    Search(bug, attempt, tmp_path, threading.Event()).run()

    assert sessions == [(600, False, True), (500, True, False)]
    assert (attempt.is_found, attempt.find, len(attempt.dismissed)) == (True, "run-2", 1)
