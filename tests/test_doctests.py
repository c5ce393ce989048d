"""The examples in the product's docstrings are true."""

from __future__ import annotations

import doctest
import importlib
from pathlib import Path

import pytest

from tests.support.paths import PRODUCT

ROOT = Path(__file__).parents[1]


def modules_with_examples() -> list[str]:
    """Returns the names of the product modules that contain a doctest."""
    files = [file for folder in PRODUCT for file in (ROOT / folder).rglob("*.py")]
    files += (ROOT / "onethrone").glob("*.py")
    names = []
    for file in sorted(files):
        if ">>> " in file.read_text(encoding="utf-8"):
            name = ".".join(file.relative_to(ROOT).with_suffix("").parts)
            names.append("onethrone." + name.removeprefix("onethrone.").removesuffix(".__init__"))
    return names


@pytest.mark.parametrize("name", modules_with_examples())
def test_the_examples_in_docstrings_are_true(name: str) -> None:
    results = doctest.testmod(importlib.import_module(name), optionflags=doctest.NORMALIZE_WHITESPACE)
    assert results.attempted > 0
    assert results.failed == 0
