"""docs/history.md against the code: its example is valid, and every field and effect that the code knows is in it."""

from __future__ import annotations

import doctest
import importlib
import pkgutil
import re
from pathlib import Path

import msgspec
import pytest

from onethrone import checker
from onethrone.checker import catalog, parsing, schema
from onethrone.checker.fault_effects import ON_HOSTS, ON_LINKS
from onethrone.checker.history import Op
from onethrone.checker.verdict import check

PAGE = (Path(__file__).parent.parent.parent / "docs" / "history.md").read_text()


def example() -> str:
    (text,) = re.findall(r"```jsonl\n(.*?)```", PAGE, re.DOTALL)
    return str(text)


def test_the_example_of_the_docs_is_valid(tmp_path: Path) -> None:
    (tmp_path / "history.jsonl").write_text(example())
    verdict = check(tmp_path)
    assert verdict.valid is True, verdict.summary


def test_the_example_of_the_docs_is_not_valid_by_luck(tmp_path: Path) -> None:
    (tmp_path / "history.jsonl").write_text(example().replace('"read-all","value":[[1,1]]', '"read-all","value":[]', 1))
    assert check(tmp_path).valid is False


@pytest.mark.parametrize(
    "struct",
    [
        Op,
        schema.RunOp,
        schema.ServerEntry,
        schema.EnsembleSettings,
        schema.QuorumRule,
        schema.Bounds,
        schema.Phase,
        schema.State,
        schema.Started,
        schema.Stopped,
        schema.Stored,
        schema.Granted,
        schema.Healed,
        schema.Repaired,
        schema.Starved,
        schema.Recovered,
        schema.FaultOp,
        schema.Stream,
        schema.End,
        schema.LeaseTerms,
        schema.Act,
        schema.Lead,
        schema.Want,
    ],
)
def test_every_field_that_the_code_reads_is_documented(struct: type[msgspec.Struct]) -> None:
    fields = [f.name for f in msgspec.structs.fields(struct) if not f.encode_name.startswith("*")]  # of the code alone
    missing = [name for name in fields if not documented(name)]
    assert missing == []


@pytest.mark.parametrize(
    "name", [module.name for module in pkgutil.walk_packages(checker.__path__, "onethrone.checker.")]
)
def test_the_examples_in_docstrings_are_true(name: str) -> None:
    assert doctest.testmod(importlib.import_module(name), optionflags=doctest.NORMALIZE_WHITESPACE).failed == 0


def documented(name: str) -> bool:
    return f"`{name}`" in PAGE or f'"{name}":' in PAGE


def test_every_f_effect_and_promise_is_documented() -> None:
    names = {*parsing._CONTROLLER_OPS, *parsing._SERVER_OPS, "create", "read", "read-all"}
    names |= {*catalog.promises(), *catalog.RENAMED}
    assert [name for name in names if f"`{name}`" not in PAGE] == []
    assert [kind for kind in (*ON_HOSTS, *ON_LINKS) if f'{{"{kind}": ' not in PAGE] == []


def test_each_promise_has_its_rule_in_the_order_of_the_results() -> None:
    sections = re.findall(r"^### `([a-z-]+)`$", PAGE.split("## What must hold")[1], re.MULTILINE)
    assert sections == list(catalog.promises())


def test_every_section_that_the_checker_cites_exists() -> None:
    headings = set(re.findall(r"^#+ `?([^`\n]+)`?$", PAGE, re.MULTILINE))
    source = " ".join(word for file in Path(checker.__path__[0]).rglob("*.py") for word in file.read_text().split())
    cited = set(re.findall(r'docs/history\.md, "([^"]+)"', source))
    assert len(cited) > 20
    assert cited - headings == set()


def test_every_link_within_the_page_has_its_heading() -> None:
    headings = re.findall(r"^#+ (.+)$", PAGE, re.MULTILINE)
    anchors = {re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-") for heading in headings}
    assert set(re.findall(r"\]\(#([\w-]+)\)", PAGE)) - anchors == set()
