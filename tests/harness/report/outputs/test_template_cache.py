"""The cache of compiled page templates saves work, and never changes or prevents a page."""

from __future__ import annotations

from pathlib import Path

import pytest
from jinja2 import DictLoader, Environment

from onethrone.harness.report.outputs.template_cache import TemplateCache


@pytest.fixture(autouse=True)
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    return tmp_path / "onethrone" / "templates"


def render(source: str = "{{ 'a' | word }}", version: str = "1", word: str = "first") -> str:
    """Jinja applies a filter to a constant while it compiles, so the result shows whether it has compiled again."""
    loader, bytecode_cache = DictLoader({"page": source}), TemplateCache("test", version)
    environment = Environment(loader=loader, bytecode_cache=bytecode_cache, autoescape=True)
    environment.filters["word"] = lambda _: word
    return environment.get_template("page").render()


def test_a_template_is_compiled_again_only_if_it_or_onethrone_has_changed(cache: Path) -> None:
    assert render() == "first"
    assert render(word="second") == "first"
    assert render(version="2", word="second") == "second"
    assert render("edited", version="2") == "edited"
    assert len(list(cache.iterdir())) == 1


@pytest.mark.parametrize("kept_bytes", [0, 20, 40, 200])
def test_a_truncated_file_is_ignored(cache: Path, kept_bytes: int) -> None:
    render()
    (file,) = cache.iterdir()
    file.write_bytes(file.read_bytes()[:kept_bytes])
    assert render(word="second") == "second"


def test_a_page_needs_no_cache_folder(cache: Path) -> None:
    cache.parent.write_text("not a folder")
    assert render() == "first"
