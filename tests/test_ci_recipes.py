"""The recipes of docs/ci.md are the files of examples/ci, and their options exist.

`make suite NAME=workflows` lints them.
"""

from __future__ import annotations

import re

import pytest

from onethrone.harness.cli.run import run
from tests.support.paths import ROOT


@pytest.mark.parametrize("name", ["github-actions.yml", "gitlab-ci.yml"])
def test_the_page_has_a_recipe_that_runs(name: str) -> None:
    recipe = (ROOT / "examples" / "ci" / name).read_text(encoding="utf-8")
    page = (ROOT / "docs" / "ci.md").read_text(encoding="utf-8")
    assert f"```yaml\n{recipe}```" in page or (name == "gitlab-ci.yml" and f"(../examples/ci/{name})" in page)
    (command,) = re.findall(r"onethrone run (.*)", recipe.replace("\\\n", ""))
    run.make_context("run", command.split())
