"""A guarantee is declared once: the recipe in CONTRIBUTING.md works, and a declaration with a mistake says so."""

from __future__ import annotations

import dataclasses
import json
import os
import re
import shutil
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from onethrone.checker import catalog
from onethrone.checker.guarantees import epochs
from onethrone.checker.model.results import Result, ViolationRecord
from onethrone.checker.text.vocabulary import ZAB
from onethrone.checker.violations.impact import impact_of
from onethrone.extension import PluginError

ROOT = Path(__file__).parents[2]
STATEMENT = "No leader is elected after the second epoch."


@pytest.fixture(scope="module")
def copy(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the package with the recipe's two changes, and beside it a run that was recorded without them."""
    folder = tmp_path_factory.mktemp("copy")
    package = folder / "onethrone"
    shutil.copytree(ROOT / "checker", package / "checker")
    shutil.copy(ROOT / "pyproject.toml", folder)
    for path in (ROOT / "onethrone").iterdir():
        if path.name != "checker":
            (package / path.name).symlink_to(path)
    recipe = (ROOT / "CONTRIBUTING.md").read_text().partition("## Add a guarantee")[2]
    (package / "checker/guarantees/few_epochs.py").write_text(textwrap.dedent(re.split("```(?:python)?", recipe)[1]))
    line, listing = re.findall(r'Add `(".*": \d+,)` to', recipe)[0], package / "checker/catalog.py"
    listing.write_text(listing.read_text().replace("CORE_RANKS = {", "CORE_RANKS = {" + line))
    shutil.unpack_archive(ROOT / "tests/journeys/recorded/own-server.tar.xz", folder / "recorded")
    next((folder / "recorded").iterdir()).rename(folder / "old")
    return folder


def output_of(copy: Path, command: str, code: int = 0) -> str:
    argv = [sys.executable, "-m", "onethrone", *command.split()]
    environment = os.environ | {"PYTHONPATH": str(copy)}
    done = subprocess.run(argv, cwd=copy, env=environment, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == code, done.stderr
    return done.stdout


@pytest.mark.slow
def test_it_is_listed_and_checks_a_run_that_is_older_than_itself(copy: Path) -> None:
    rows = json.loads(output_of(copy, "list guarantees --json"))["guarantees"]
    assert {"name": "few-epochs", "description": STATEMENT, "built_in": True} in rows

    verdict = json.loads(output_of(copy, "check old --json --junit junit.xml", code=1))
    (sentence,) = (impact["text"] for impact in verdict["impact"] if impact["code"] == "too-many-epochs")
    assert " led in " in sentence
    assert {violation["severity"] for violation in verdict["results"]["few-epochs"]["violations"]} == {"high"}
    assert re.search(r'name="few-epochs"[^>]*>\s*<failure', (copy / "junit.xml").read_text())

    output_of(copy, "report old")
    page = (copy / "old/report.html").read_text()
    assert all(text in page for text in (sentence, STATEMENT, "leads epoch 3"))


@pytest.mark.slow
def test_a_run_that_violates_it_is_shrunk(copy: Path) -> None:
    summary = output_of(copy, "simulate --seed 1 --servers 3 --time-limit 30", code=1)
    assert re.search(r"(FAILED:|Also ).* led in .*epoch", summary)
    command = "shrink results/latest --guarantee few-epochs --runs 3 --jobs 1 --out small --json"
    assert json.loads(output_of(copy, command))["guarantee"] == "few-epochs"
    assert re.search(r" led in .*epoch.* leads epoch 3", (copy / "small/explanation.txt").read_text())


def test_a_code_that_this_version_does_not_know_gets_a_sentence_and_comes_last() -> None:
    known, later = (
        ViolationRecord("epochs", "", [], ["n1"], [], 1, code=code) for code in ("epoch-decreased", "from-0-9")
    )
    impact = impact_of([later, known], [Result("epochs", False, [later, known])], ZAB)
    assert [each.text for each in impact] == ["n1 went back to an earlier epoch.", "The epochs guarantee was violated."]
    assert (catalog.guarantee_of("from-0-9"), catalog.severity_of("from-0-9")) == (None, None)


@pytest.mark.parametrize(
    ("mistake", "message"),
    [
        ({"violation_types": ()}, "epochs: a guarantee needs at least one"),
        ({"name": "Few epochs"}, "lowercase words joined by hyphens"),
        ({"category": "saftey"}, "category must be one of safety, liveness"),
        ({"needs": ("luck",)}, "needs must be one of"),
        ({"statement": "No {server} fails."}, "may only contain the placeholders {leader} and {epoch}"),
    ],
)
def test_a_mistake_in_a_declaration_is_named_at_once(mistake: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=re.escape(message)):
        dataclasses.replace(epochs.GUARANTEE, **mistake)


@pytest.fixture
def module(monkeypatch: pytest.MonkeyPatch) -> Iterator[ModuleType]:
    """An empty module that the catalog lists."""
    listed = ModuleType("onethrone.checker.guarantees.new")
    monkeypatch.setitem(sys.modules, listed.__name__, listed)
    monkeypatch.setitem(catalog.CORE_RANKS, "new", 1)
    catalog._catalog.cache_clear()
    yield listed
    catalog._catalog.cache_clear()


FORGOTTEN = dataclasses.replace(epochs.EPOCH_DECREASED, code="forgotten")


@pytest.mark.parametrize(
    ("names", "message"),
    [
        ({}, "must end with GUARANTEE"),
        (
            {"GUARANTEE": dataclasses.replace(epochs.GUARANTEE, name="new")},
            "more than one guarantee declares epoch-decreased",
        ),
        ({"GUARANTEE": epochs.GUARANTEE, "FORGOTTEN": FORGOTTEN}, "FORGOTTEN is missing from the violation_types"),
    ],
)
def test_the_catalog_refuses_an_incomplete_module(module: ModuleType, names: dict[str, Any], message: str) -> None:
    vars(module).update(names)
    with pytest.raises((ValueError, PluginError), match=message):
        catalog.guarantees(())


def test_every_module_that_declares_a_guarantee_is_in_the_catalog() -> None:
    files = [file for file in (ROOT / "checker").glob("*/*.py") if "\nGUARANTEE = " in file.read_text()]
    assert {file.stem.replace("_", "-") for file in files} == catalog.CORE_RANKS.keys()
