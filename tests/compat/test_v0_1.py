"""What version 0.1 made still works: `v0_1/` holds one of each, as commit e326dce left it (see its README).

Everything goes through the command line or the public package, so that these tests outlive every move inside.  They
never change the fixture.
"""

from __future__ import annotations

import http.client
import json
import re
import shutil
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from onethrone.testing import failing_case
from tests.compat.files import V0_1, history, onethrone, read
from tests.support.processes import ONETHRONE

EMITTED = ("shrunk-epochs/small/test_forgets_epoch.py", "shrunk-history/small/test_trunc_skipped.py")
SEEDS_OF_A_BATCH = 12


def unpacked(folder: Path) -> Path:
    with tarfile.open(V0_1 / "results.tar.xz") as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Debian 12 has none
        archive.extractall(folder)
    return folder / "results"


@pytest.fixture(scope="module")
def results(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The results folder of 0.1; no test writes into it."""
    return unpacked(tmp_path_factory.mktemp("v0_1"))


def one(results: Path, pattern: str) -> Path:
    """The run's folder that this pattern means; `latest` is a second name of a run."""
    (found,) = (path for path in results.glob(pattern) if not path.is_symlink())
    return found


def hosts_run(results: Path) -> Path:
    return one(results, "onethrone/2*")


def planted(results: Path) -> Path:
    return one(results, "planted/2*")


def packed(results: Path) -> Path:
    """A passing run on hosts, of which a campaign kept little."""
    return one(results, "night/2*/runs/h00002/h00002/2*")


def canary(results: Path) -> Path:
    """A run on hosts with a planted bug, which a campaign kept whole."""
    return one(results, "night/2*/runs/h00001/h00001/2*")


def runs(results: Path, having: str) -> list[Path]:
    """Every run's folder with this in it, each once."""
    found = sorted({path.parent.resolve() for path in results.rglob("results.json") if [*path.parent.glob(having)]})
    assert found
    return found


def code_of(verdict: dict[str, Any]) -> int:
    return {True: 0, False: 1, "unknown": 2}[verdict["valid"]]


def violations(verdict: dict[str, Any]) -> set[tuple[int, tuple[int, ...]]]:
    """Times and ops, of the promises that 0.1 had.

    One of liveness is compared by its time: it now begins and ends with other ops than in 0.1.
    """
    found = set()
    for name, result in verdict["results"].items():
        for violation in result["violations"] if name not in ("votes", "stored") else ():
            ops = () if name in ("convergence", "stepping-down") else violation["ops"]
            found.add((violation["time"], tuple(ops)))
    return found


# ---- histories -----------------------------------------------------------------------------------------------------


def test_every_history_gets_the_verdict_that_0_1_gave_it_by_the_same_ops(results: Path) -> None:
    """Plain and packed, from hosts and simulated, with and without a broken promise."""
    valids = set()
    for run in runs(results, "history.jsonl*"):
        then = read(run / "results.json")
        now = json.loads(onethrone("check", run, "--json", code=code_of(then)))
        assert now["valid"] == then["valid"], run
        assert now["counts"] == then["counts"], run
        assert violations(now) >= violations(then), run
        for name in then["results"].keys() & now["results"].keys():
            verdicts = [verdict["results"][name] for verdict in (then, now)]
            # 0.1 called a promise valid that was never put to the test.
            valid = verdicts[1]["valid"] if verdicts[1]["tested"] or name == "convergence" else True
            assert verdicts[0]["valid"] == valid, f"{run}: {name}"
            assert verdicts[0]["judged"] == verdicts[1]["judged"], f"{run}: {name}"
        valids.add(then["valid"])
    assert valids == {True, False}
    bare = onethrone("check", packed(results) / "history.jsonl.gz", "--json", code=0)
    assert json.loads(bare)["counts"] == read(packed(results) / "results.json")["counts"]


@pytest.mark.parametrize("find", [hosts_run, planted, packed, canary])
def test_a_report_is_written_again_from_what_0_1_kept(find: Any, results: Path, tmp_path: Path) -> None:
    run, then = find(results), read(find(results) / "results.json")
    said = json.loads(onethrone("report", run, "--out", tmp_path / "report.html", "--json", code=0))
    assert said["valid"] == then["valid"]
    text = (tmp_path / "report.html").read_text(encoding="utf-8")
    title = re.search("<title>(.*)</title>", text)
    assert title
    assert then["run"]["name"] in title[1]
    assert "</html>" in text
    assert all(f'id="op-{op}"' in text for _, ops in violations(then) for op in ops)


@pytest.mark.parametrize("find", [hosts_run, planted, packed])
@pytest.mark.slow
def test_a_run_of_0_1_is_exported(find: Any, results: Path, tmp_path: Path) -> None:
    run = find(results)
    onethrone("report", run, "--to", "edn", "--out", tmp_path / "history.edn", code=0)
    ops = [line for line in (tmp_path / "history.edn").read_text(encoding="utf-8").splitlines() if ":process" in line]
    assert len(ops) == len(history(run)) == read(run / "results.json")["run"]["ops"]


# ---- journals ------------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_every_journal_replays_to_the_same_effects_transitions_and_verdict(results: Path) -> None:
    for run in runs(results, "*/journal.jsonl"):
        replayed = json.loads(onethrone("replay", run, "--json", code=0))
        assert replayed["same"], run
        assert replayed["verdict_same"] is True, run
        assert len(replayed["servers"]) == len([*run.glob("*/journal.jsonl")]), run
        assert all(server["inputs"] and server["effects"] for server in replayed["servers"]), run


def test_the_correct_core_answers_a_planted_bugs_journal_otherwise_and_a_walk_goes_through_it(results: Path) -> None:
    run = planted(results)
    assert json.loads(onethrone("replay", run, "--bug", "none", "--json", code=1))["same"] is False
    walked = onethrone("replay", hosts_run(results), "--server", "n3", "--from", "line:5", "--until", "line:20", code=0)
    assert "epoch" in walked.lower()


# ---- again ---------------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_simulated_run_of_0_1_is_run_again_from_its_folder(results: Path, tmp_path: Path) -> None:
    for run in (planted(results), *(results / name for name in ("shrunk-epochs/small", "shrunk-history/small"))):
        words = ("simulate", "--schedule", run, "--results", tmp_path, "--json", "--no-explain")
        again, then = json.loads(onethrone(*words, code=1)), read(run / "results.json")
        assert again["seed"] == then["run"]["seed"]
        now = read(Path(again["run"]) / "results.json")
        # The history has ops that 0.1 did not write (`stored`), so that the others have other indexes.
        # What they show of a disk can prove more violations.
        assert {time for time, _ in violations(now)} >= {time for time, _ in violations(then)}, run
        assert now["counts"] == then["counts"], run


def test_a_run_on_hosts_of_0_1_is_simulated_with_its_schedule_and_plan(results: Path, tmp_path: Path) -> None:
    words = ("simulate", "--schedule", hosts_run(results), "--seed", "1", "--results", tmp_path, "--json")
    again = read(Path(json.loads(onethrone(*words, code=0))["run"]) / "results.json")
    assert again["counts"]["faults"] == read(hosts_run(results) / "results.json")["counts"]["faults"]


@pytest.mark.slow
def test_a_schedule_of_0_1_with_every_kind_target_and_shape_runs(results: Path, tmp_path: Path) -> None:
    words = ("simulate", "--schedule", V0_1 / "every-kind.json", "--seed", "5", "--results", tmp_path, "--json")
    again = read(Path(json.loads(onethrone(*words, code=0))["run"]) / "results.json")
    assert again["counts"] == read(one(results, "every-kind/2*/results.json"))["counts"]
    assert len(again["counts"]["faults"]) == 14


def test_a_plan_of_0_1_means_what_it_meant(tmp_path: Path) -> None:
    """Four servers, one of them an observer, ticks of 200 ms: a bound of 4.8 s, which no default gives."""
    shutil.copy(V0_1 / "run.toml", tmp_path / "plan.toml")
    shutil.copy(V0_1 / "schedule.json", tmp_path)
    words = ("simulate", "--schedule", tmp_path, "--seed", "3", "--results", tmp_path / "results", "--json")
    run = Path(json.loads(onethrone(*words, code=0))["run"])
    verdict = read(run / "results.json")
    assert verdict["results"]["convergence"]["stats"]["bound_s"] == 4.8
    assert verdict["counts"]["faults"] == {"partition": 1, "kill": 1, "pause": 1, "stop": 1}
    assert len([*run.glob("n*/")]) == 4
    assert '"role":"observer"' in history(run)[0].replace(" ", "")


@pytest.mark.slow
@pytest.mark.parametrize(("find", "bug"), [(planted, "forgets-epoch"), (canary, "half-quorum")])
def test_a_failing_run_of_0_1_is_shrunk(find: Any, bug: str, results: Path, tmp_path: Path) -> None:
    words = ("--out", tmp_path / "small", "--runs", "20", "--json")
    shrunk = json.loads(onethrone("shrink", find(results), *words, code=0))
    assert shrunk["faults"] < shrunk["faults_before"]
    assert bug in Path(shrunk["test"]).read_text(encoding="utf-8")


@pytest.mark.parametrize("emitted", EMITTED)
def test_the_case_in_a_test_that_0_1_emitted_fails_with_the_bug_and_passes_without(emitted: str, results: Path) -> None:
    """The test itself imports a module that is gone, but the JSON in it can be passed to `failing_case`."""
    text = (results / emitted).read_text(encoding="utf-8").split("'''")[1]
    case = failing_case(text)
    assert case.promise in case.run(bug=json.loads(text)["bug"]).broken
    assert not case.run(bug="").broken


# ---- campaigns -----------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_finished_campaign_of_0_1_is_tallied_and_reported_as_it_was(tmp_path: Path) -> None:
    """Its length is over, so that nothing is run: the sums are those of its journal alone."""
    campaign = one(unpacked(tmp_path), "night/2*")
    then = read(campaign / "summary.json")
    for name in ("summary.json", "report.html", "junit.xml"):
        (campaign / name).unlink()
    onethrone("campaign", campaign, "--resume", "--quiet", code=1)
    now = read(campaign / "summary.json")
    for name in ("valid", "canary", "faults", "epochs", "partitions"):
        assert now[name] == then[name], name
    assert now["coverage_points"] == then["marks"]
    for backend, counts in then["runs"].items():
        assert now["runs"][backend] == {key.replace("cut", "aborted"): count for key, count in counts.items()}
    for name in ("faults_by_kind", "victims"):  # there are more kinds and targets now, and other states
        for kind, cells in then[name].items():
            counted = {column: cell for column, cell in cells.items() if cell and cell["both"]}
            assert counted.items() <= now[name][kind].items(), (name, kind)
    kept = ("id", "promise", "bug", "servers", "seed", "runs", "first")
    assert [[group[key] for key in kept] for group in now["groups"]] == [
        [group[key] for key in kept] for group in then["groups"]
    ]
    assert (now["runs"]["hosts"]["valid"], now["runs"]["simulator"]["invalid"]) == (2, 104)
    assert "</html>" in (campaign / "report.html").read_text(encoding="utf-8")
    assert "<testsuite" in (campaign / "junit.xml").read_text(encoding="utf-8")


@pytest.mark.slow
def test_a_campaign_that_was_killed_under_0_1_goes_on_where_it_was(tmp_path: Path) -> None:
    """It was killed after three seeds of a batch: every batch is whole in the end, so that no seed counts twice."""
    results = unpacked(tmp_path)
    campaign = one(results, "seeds/2*")
    then = read(campaign / "summary.json")
    assert [*campaign.rglob("seeds.jsonl")]
    onethrone("campaign", "--resume", "--results", results, "--for", "3s", "--quiet", code=1)
    now = read(campaign / "summary.json")
    found = now["runs"]["simulator"]
    assert found["runs"] >= 2 * SEEDS_OF_A_BATCH > then["runs"]["simulator"]["runs"]
    assert found["runs"] % SEEDS_OF_A_BATCH == found["unknown"] == found["harness"] == 0
    assert found["invalid"] >= then["runs"]["simulator"]["invalid"] == 5
    assert now["canary"] == then["canary"]
    assert {"g1", "g2"} <= {group["id"] for group in now["groups"]}  # those of liveness go on in groups of their own
    assert now["sessions"] == then["sessions"] + 1
    assert not [*campaign.rglob("seeds.jsonl")]  # the old batch's, which was read and is done


# ---- a browser's view ----------------------------------------------------------------------------------------------


@pytest.fixture
def port(results: Path) -> Iterator[int]:
    words = [*ONETHRONE, "serve", "--results", str(results), "--port", "0"]
    with subprocess.Popen(words, stderr=subprocess.PIPE, text=True) as serving:
        try:
            assert serving.stderr is not None
            found = re.search(r"http://[^:/]+:(\d+)/", serving.stderr.readline())
            assert found
            yield int(found[1])
        finally:
            serving.terminate()


def page(port: int, target: str) -> str:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    try:
        connection.request("GET", target)
        answer = connection.getresponse()
        text = answer.read().decode("utf-8", "replace")
        assert answer.status == 200, f"{target}: {answer.status}"
        return text
    finally:
        connection.close()


def test_everything_that_0_1_left_is_served_and_every_link_of_it_leads_somewhere(port: int, results: Path) -> None:
    index = page(port, "/")
    links = set(re.findall(r'href="(/r/[^"]+)"', index))
    for folder in runs(results, "history.jsonl*"):
        assert f"/r/{folder.relative_to(results)}/" in links, folder
    for campaign in ("night", "seeds"):
        assert f"/r/{one(results, f'{campaign}/2*').relative_to(results)}/" in links
    for link in sorted(links):
        page(port, link)
    raw = page(port, f"/r/{hosts_run(results).relative_to(results)}/history.jsonl")
    assert raw.splitlines() == history(hosts_run(results))
