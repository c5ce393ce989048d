"""The JavaScript of the report with every plug-in's layer, and that of `serve`."""

from __future__ import annotations

import re
from importlib import resources

import pytest

from onethrone.harness.report.outputs.bundle import bundle
from onethrone.harness.report.outputs.page import ENTRY, scripts
from onethrone.plugins.serve.app import STATIC
from tests.support.page_scripts import LAYERS


def served() -> dict[str, str]:
    """The modules of the pages of `onethrone serve`, some of which are the report's."""
    return {
        name: (resources.files(package) / "static" / name).read_text()
        for name, (package, _) in STATIC.items()
        if name.endswith(".js")
    }


@pytest.fixture(params=["report", "serve"])
def sources(request: pytest.FixtureRequest) -> dict[str, str]:
    return served() if request.param == "serve" else scripts() | LAYERS


def test_every_module_is_needed_and_uses_what_it_imports(sources: dict[str, str]) -> None:
    entries = ["serve.js"] if "serve.js" in sources else [ENTRY, *LAYERS]
    bundled = set(re.findall(r"^const \w+ = \(function (\w+)\(\) \{$", bundle(sources, *entries), re.MULTILINE))
    assert bundled == {name.replace(".", "_") for name in sources}
    for name, text in sources.items():
        imports = re.findall(r"^import \{([^}]*)\}[^;]*;$", text, re.MULTILINE)
        body = re.sub(r"^import [^;]*;$|/\*.*?\*/", "", text, flags=re.MULTILINE | re.DOTALL)
        for imported in re.findall(r"\w+", " ".join(imports)):
            assert re.search(rf"\b{imported}\b", body), f"{name} imports {imported} and does not use it"


def test_no_line_of_javascript_is_longer_than_120_columns(sources: dict[str, str]) -> None:
    for name, text in sources.items():
        for number, line in enumerate(text.splitlines(), 1):
            assert len(line) <= 120, f"{name}:{number} has {len(line)} columns"


def test_no_module_gives_others_a_name_of_one_letter(sources: dict[str, str]) -> None:
    for name, text in sources.items():
        exported = re.findall(r"^export (?:const|(?:async )?function|class) (\w+)", text, re.MULTILINE)
        assert [short for short in exported if len(short) == 1] == [], name
