"""The checkers against the referee.  `python -m tests.checker` compares more histories, and shrinks a disagreement."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from statistics import mean

import pytest

from tests.checker.comparison import GENERATORS, checked, compare, compare_file, differences
from tests.checker.referee.answers import PASSED, VIOLATED, Answer
from tests.checker.referee.case import read
from tests.checker.referee.trial import CHECKS, LEASE_CHECKS, referee_answers
from tests.support.cases import marking

HERE = Path(__file__).parent
STORED = sorted([*HERE.glob("disagreements/*.jsonl"), *HERE.parent.glob("histories/*.jsonl")])
WELL_FORMED = [path for path in STORED if not path.stem.startswith("malformed")]
OF_PLUGINS = (
    "bad-ineligible",
    "explained-overlap",
    "higher-token",
    "lease-",
    "truncated-lease",
    "unproven-stuck-leader",
    "work-reports",
)
"""How the names of the stored histories start that only a plug-in can check."""
SEEDS = {"servers": 70, "members": 15, "leases": 50, "recoveries": 40, "primaries": 60}
PLANTED = {
    "the failover deadline is endless": ("servers", "model.schema.RunOp.convergence_ns", 10**15),
    "a leader must step down at once": ("servers", "model.schema.RunOp.stepping_down_ns", 0),
    "no gap is too long": ("members", "deadlines.comparison.GapPiece.is_overdue", False),
    "there is no best case": ("servers", "deadlines.comparison._best_case", lambda _, piece: [piece]),
    "nothing is uncertain": ("servers", "loading.UNCERTAINTY_SOURCES", ()),
    "no host is starved": ("servers", "facts.cpu._all_delays", lambda _: []),
    "no server waits for a CPU": ("servers", "facts.cpu._waiting_share", lambda *_: 0),
    "nothing is gray": ("servers", "facts.conditions.HealthyMajority.is_gray", False),
    "no change is decided": ("members", "model.membership.Membership.decide", lambda *_: []),
    "no warning fails a run": ("recoveries", "model.levels.WarningPolicy.level_of_warning", lambda *_: "warning"),
    "every leader had a reason to fall": ("recoveries", "facts.lost_leaders.unprovoked", lambda _: []),
    "members may recover slowly": ("recoveries", "analysis.recovery.DEADLINE_MIN_NS", 10**15),
    "a server gets no time to boot": ("recoveries", "deadlines.leaders.head_starts", lambda *_: {}),
    "no replica is delayed": ("recoveries", "model.schema.RunOp.delays_s", {}),
    "there is never a split brain": ("primaries", "analysis.failover_cost.split_brains", lambda _: []),
    "a primary never changes": ("primaries", "facts.replicas.takeovers", lambda _: []),
    "a lease never expires": ("leases", "plugins.leases.checker.run_part.LeaseTerms.duration_ns", 10**15),
}
"""Changes to the checker: the histories that show each, what it replaces, and by what."""
Answers = dict[Path, dict[str, Answer]]


@pytest.fixture(scope="module")
def answers(tmp_path_factory: pytest.TempPathFactory) -> Answers:
    """All of its tests run with the plug-ins, so that these slow answers are computed only once."""
    folder, found = tmp_path_factory.mktemp("referee"), {}
    for histories, seeds in SEEDS.items():
        for seed in range(seeds):
            GENERATORS[histories](seed).write(path := folder / f"{histories}-{seed}.jsonl")
            found[path] = referee_answers(path)
    return found


def disagreements(answers: Answers, histories: str) -> Iterator[str]:
    paths = (path for path in answers if path.stem.startswith(histories))
    return (f"{path.stem}: {kind}" for path in paths for kind in differences(checked(path), answers[path]))


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize("histories", SEEDS)
def test_they_agree_on_random_histories(histories: str, answers: Answers) -> None:
    assert list(disagreements(answers, histories)) == []


@pytest.mark.needs_plugins
@pytest.mark.parametrize("seed", [22185, 24655, 24852])
def test_they_agree_on_rare_histories_of_primaries(seed: int, tmp_path: Path) -> None:
    """The winner of a race is isolated; a replica must settle again; a primary is lost twice within one poll."""
    assert compare(GENERATORS["primaries"](seed), tmp_path / "history.jsonl")[1] == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("histories", "seed"),
    [
        pytest.param("servers", 912, id="the accepted epoch on disk is below a reported current epoch"),
        pytest.param("servers", 30008, id="a leader sees a later epoch only after it has resumed"),
        pytest.param("servers", 30093, id="no voter of a group ever runs"),
        pytest.param("servers", 7000291, id="a start is dated after its own exit"),
        pytest.param("servers", 8000510, id="a final read is dated before its phase"),
        pytest.param("members", 55, id="servers wait for a CPU around a standstill"),
        pytest.param("members", 82, id="a read is dated after the end"),
        pytest.param("members", 462, id="the first start of a spare is lost"),
        pytest.param("members", 500, id="a gray failure begins just after an outage"),
        pytest.param("members", 621, id="the members change during a recovery phase"),
        pytest.param("members", 10046, id="a report is dated before its server was added"),
        pytest.param("members", 30114, id="a restarted leader exits while it is still synchronizing"),
        pytest.param("members", 30195, id="a proven outage has an uncertain gray part"),
        pytest.param("members", 41087, id="a server is stopped long after its host reported an exit"),
        pytest.param("members", 41164, id="an exit with a large clock error follows the server's own member list"),
        pytest.param("members", 41171, id="an added server joins and exits before all voters list it"),
        pytest.param("members", 41188, id="a removed server exits while it is being added back"),
        pytest.param("members", 53192, id="an exit is dated before its server rejoined"),
        pytest.param("members", 7000183, id="a voter is killed during a removal, and the ok precedes the invoke"),
        pytest.param("members", 8000229, id="a disk reading arrives after the request to empty that disk"),
        pytest.param("members", 278919030, id="a leader sees a later epoch before it steps down, and leads again"),
        pytest.param("recoveries", 146, id="the host of an observer has a problem"),
        pytest.param(
            "leases", 10090, id="a lower token appears without a new request", marks=pytest.mark.needs_plugins
        ),
    ],
)
def test_they_agree_on_rare_histories(histories: str, seed: int, tmp_path: Path) -> None:
    assert compare(GENERATORS[histories](seed), tmp_path / "history.jsonl")[1] == []


@pytest.mark.needs_plugins
@pytest.mark.slow
def test_a_correct_primary_has_only_the_costs_of_its_settings(answers: Answers) -> None:
    harmless = {"lost-write", "two-primaries", "did-not-rejoin", "outcome"}
    for path in (path for path in answers if path.stem.startswith("primaries")):
        run = read(path)[0]["value"]
        replicas = run["ensemble"].keys() - {"n1", *run["replication"]["deciders"]}
        if "bug" not in run and replicas - set(run["replication"]["ineligible"]):
            assert [
                code for code, answer in answers[path].items() if PASSED not in answer and code not in harmless
            ] == []


@pytest.mark.needs_plugins
@pytest.mark.slow
def test_most_answers_are_exact(answers: Answers) -> None:
    given = {name: [of[name] for of in answers.values() if name in of] for name in CHECKS | LEASE_CHECKS}
    shares = {name: mean(len(answer) == 1 for answer in some) for name, some in given.items()}
    assert mean(shares.values()) > 0.75, shares


@pytest.mark.needs_plugins
@pytest.mark.slow
def test_it_reports_violations_of_each_guarantee(answers: Answers) -> None:
    given = [*answers.values(), *(referee_answers(path) for path in STORED if path.stem.startswith("bad-"))]
    assert [name for name in CHECKS | LEASE_CHECKS if all(of.get(name) != VIOLATED for of in given)] == []


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize("change", PLANTED)
def test_the_referee_notices_that(change: str, answers: Answers, monkeypatch: pytest.MonkeyPatch) -> None:
    histories, target, replacement = PLANTED[change]
    package = "onethrone" if target.startswith("plugins.") else "onethrone.checker"
    monkeypatch.setattr(f"{package}.{target}", replacement)
    assert any(disagreements(answers, histories))


@pytest.mark.slow
@pytest.mark.parametrize("path", marking(WELL_FORMED, pytest.mark.needs_plugins, *OF_PLUGINS))
def test_they_agree_on_the_stored_histories(path: Path) -> None:
    assert compare_file(path)[1] == []
