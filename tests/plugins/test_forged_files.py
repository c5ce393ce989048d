"""Damaged measurements, bisections, campaigns and logs: refused or skipped, never a failure of ours."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from onethrone.harness.campaign.outputs import report
from onethrone.harness.cli.commands import main
from onethrone.plugins.serve import pages
from onethrone.plugins.serve.catalog import Catalog, Query
from onethrone.plugins.serve.tree import Tree
from tests.fuzz.box import STARTED, Corpus
from tests.fuzz.prepared import prepared
from tests.fuzz.saved import MEASURED
from tests.support.paths import ROOT

pytestmark = pytest.mark.slow

DEEP = 500_000 * "["
CAMPAIGN, JOURNAL = "check nightly", "nightly/campaign.jsonl"
FAILOVER, BISECT = "failover --resume failover", "bisect --resume bisect"
HISTORY = f"failover/{MEASURED}/history.jsonl"
SYSTEM = "system check thing.toml --log log"


@pytest.fixture(scope="module")
def corpus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Corpus]:
    with prepared(tmp_path_factory.mktemp("corpus")) as created:
        yield created


@pytest.fixture(autouse=True)
def _in_a_copy(corpus: Corpus, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(shutil.copytree(corpus.saved, tmp_path / "saved"))
    shutil.copy(ROOT / "tests/findings/systems/sentinel.toml", "thing.toml")
    Path("log").write_text('onethrone> {"answer": "", "at_s": 1, "took_s": 1}\n')


def forge(name: str, pattern: str, new: str) -> None:
    data, count = re.subn(pattern.encode(), new.encode(), Path(name).read_bytes(), count=1)
    assert count
    Path(name).write_bytes(data)


def exit_code(command: str) -> object:
    with pytest.raises(SystemExit) as stop:
        main(command.split())
    return stop.value.code


@pytest.mark.parametrize(
    ("command", "forgery", "words"),
    [
        (CAMPAIGN, (JOURNAL, '"what"', '"odd"'), "campaign.jsonl:1: "),
        (CAMPAIGN, (JOURNAL, r'"at":[\d.]+', '"at":1e18'), "campaign.jsonl:1: "),
        (CAMPAIGN, (JOURNAL, '"bytes":', '"bytes":-'), "campaign.jsonl:"),
        (CAMPAIGN, (JOURNAL, '"bins":{', '"bins":{"99999":1,'), "campaign.jsonl:"),
        (CAMPAIGN, (JOURNAL, '"ok":true', '"ok":true,"faults":[]'), "campaign.jsonl:"),
        (FAILOVER, ("failover/failover.json", r'"systems": [^]]+', '"systems": ['), "damaged"),
        (FAILOVER, ("failover/failover.json", r'(leader_ms": )[\d.]+', r"\g<1>1e308"), "damaged"),
        (FAILOVER, ("failover/failover.json", "{", '{"a":' + DEEP), "nested too deeply"),
        (FAILOVER, ("failover/plans/1.toml", "1-onethrone", "../a/b"), "invalid run name"),
        (BISECT, ("bisect/bisect.json", "{", '{"a":' + DEEP), "nested too deeply"),
        (BISECT, ("bisect/bisect.json", '"asked":1', '"asked":0'), "damaged"),
        (BISECT, ("bisect/bisect.json", "0.3.11", "a;b"), "damaged"),
        (SYSTEM, ("thing.toml", "error = '", "error = '[a-{address}]"), "placeholders"),
    ],
)
def test_a_damaged_file_is_refused(
    command: str, forgery: tuple[str, str, str], words: str, capsys: pytest.CaptureFixture[str]
) -> None:
    forge(*forgery)
    assert exit_code(command) == 254
    assert words in capsys.readouterr().err


@pytest.mark.parametrize(
    ("command", "forgery"),
    [
        (FAILOVER, (HISTORY, '"f":"started".*', '"f":"started","value":null}')),
        (FAILOVER, (HISTORY, '"ensemble"', '"odd"')),
        (FAILOVER, (HISTORY, r'"targets":\[[^]]*]', '"targets":1')),
        (FAILOVER, (f"failover/{MEASURED}/results.json", "{", '{"a":' + DEEP)),
        (SYSTEM, ("log", "1}", "1e308}")),
        (SYSTEM, ("log", '""', DEEP)),
    ],
)
def test_a_damaged_part_is_skipped(command: str, forgery: tuple[str, str, str]) -> None:
    forge(*forgery)
    assert exit_code(command) in (0, 2, STARTED)


@pytest.mark.parametrize(
    "command",
    [
        "unpack .",
        f"pack failover/{MEASURED} --out=",
        f"report failover/{MEASURED} --out=",
        "bisect bisect --versions=0.3.11,0.3.12 --guarantee=",
        pytest.param(f"run --hosts=lab:3 --set=tick_ms={DEEP}", id="nested"),
        pytest.param("failover --hosts=a,b,c --yes-i-own-these-hosts -F \udcff", id="path"),
        pytest.param("run --hosts=lab:3 --set=tick_ms=\udcff", id="setting"),
    ],
)
def test_a_wrong_option_is_refused(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert exit_code(command) == 254
    assert "codec" not in capsys.readouterr().err


def test_failover_accepts_a_system_that_a_file_describes() -> None:
    assert exit_code("failover --system thing.toml") == STARTED


def test_a_campaign_during_which_the_clock_went_back_has_a_report() -> None:
    forge(JOURNAL, r'"at":[\d.]+', '"at":4e9')
    report.write(Path("nightly"))
    assert Path("nightly/report.html").exists()


def test_the_table_of_runs_survives_a_length_that_overflows() -> None:
    forge(f"failover/{MEASURED}/results.json", r'"length_s": [\d.]+', '"length_s": 1e308')
    assert b"1-onethrone" in pages.table(Catalog(Tree(Path.cwd())).rows(), Query(), 1, "", more=False, part=True)


def test_the_page_of_campaigns_survives_a_median_that_overflows() -> None:
    lengths = '{"count": 1, "median_ms": 1e308, "p95_ms": 1}'
    Path("nightly/summary.json").write_text('{"valid": true, "without_leader": {"hosts": ' + lengths + "}}")
    tree = Tree(Path.cwd())
    assert pages.campaigns(tree, Catalog(tree).rows())


def test_the_table_of_runs_skips_a_plan_that_takes_quadratic_time() -> None:
    Path(HISTORY).write_text("")
    Path(HISTORY).with_name("plan.toml").write_text(f"ensemble.bug = 'read'\n[a{2000 * '.a'}]")
    assert not any(row.bug for row in Catalog(Tree(Path.cwd())).rows())
