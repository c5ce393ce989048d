"""What a plug-in from outside can add to a report."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from onethrone.checker.verdict import check
from onethrone.extension import PluginError
from onethrone.harness.report.build import build
from onethrone.harness.report.extension import PageExtension, ReportedRun
from onethrone.harness.report.outputs.markdown import run_markdown, run_summary
from onethrone.harness.report.outputs.page import render, scripts
from onethrone.harness.report.section import PageFile, ReportSection, TableBlock, TimeLink
from onethrone.plugin import Plugin, Reporting
from tests.support.page_scripts import LAYERS
from tests.support.plugins import installed_plugins

GOOD = Path(__file__).parents[2] / "histories" / "good-run.jsonl"


class StartsPage(PageExtension):
    def sections(self, run: ReportedRun) -> Iterator[ReportSection]:
        first = run.ops("started")[0]
        table = TableBlock(["At", "Op"], [[TimeLink(1_500_000_000), f"<b>{first.f}|"]])
        yield ReportSection(id="starts", title="Starts", blocks=["<i>text", table])
        yield ReportSection(id="nothing", title="Nothing here")


@pytest.fixture(autouse=True)
def plugin() -> Iterator[None]:
    report = Reporting(page=lambda: StartsPage, file="starts.json")
    with installed_plugins(Plugin(name="starts", summary="", report=(report,))):
        yield


def test_a_section_of_text_and_tables_needs_no_template(tmp_path: Path) -> None:
    (tmp_path / "history.jsonl").write_text(
        GOOD.read_text().replace('"ensemble"', '"plugins":["starts"],"ensemble"', 1)
    )
    verdict = check(tmp_path)
    page = render(build(tmp_path, verdict), "")
    assert '<a href="#starts">Starts</a>' in page
    assert page.index('id="elections"') < page.index('id="starts"') < page.index('id="faults"')
    for escaped in ("&lt;i&gt;text", "&lt;b&gt;started|", 'data-from="1500000">1.500'):
        assert escaped in page
    assert "Nothing here" not in page
    for markdown in (run_markdown(tmp_path, verdict), run_summary(tmp_path, verdict)):
        assert "### Starts\n\n\\<i\\>text\n\n| At | Op |\n|---|---|\n| 1.500 s | \\<b\\>started\\| |" in markdown


def test_a_plugin_that_the_history_does_not_name_needs_its_file(tmp_path: Path) -> None:
    (tmp_path / "history.jsonl").write_text(GOOD.read_text())
    verdict = check(tmp_path)
    assert "### Starts" not in run_markdown(tmp_path, verdict)
    (tmp_path / "starts.json").touch()
    assert "### Starts" in run_markdown(tmp_path, verdict)


def test_a_script_cannot_replace_one_of_the_core() -> None:
    with pytest.raises(PluginError, match=r"run\.js"):
        scripts([PageFile(__name__, "static/run.js")])


@pytest.mark.needs_plugins
def test_no_layer_closes_the_script_element() -> None:
    assert not [name for name, text in LAYERS.items() if "</" in text]
