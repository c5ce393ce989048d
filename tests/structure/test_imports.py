"""What plug-ins may import. These contracts follow from the declarations, so pyproject.toml cannot state them.

The graph includes imports inside functions, and imports for type checking.
"""

from __future__ import annotations

import dataclasses
import re

import grimp
import pytest

from onethrone import extension
from onethrone.harness.hosts.provision import registry
from onethrone.plugin import Plugin
from tests.support.paths import ROOT

PLUGINS = "onethrone.plugins"
POINTS = [field.name for field in dataclasses.fields(Plugin)[len(dataclasses.fields(extension.Declaration)) :]]
GUIDES = ("plug-ins.md", "system-plug-ins.md", "writing-a-fault.md")
FROM_IMPORT = re.compile(r"^ *from (onethrone(?:\.\w+)*) import (\([^)]*\)|[\w, ]+)", re.MULTILINE)

Imports = list[tuple[str, str]]


@pytest.fixture(scope="module")
def graph() -> grimp.ImportGraph:
    return grimp.build_graph("onethrone", cache_dir=None)


@pytest.fixture(scope="module")
def imports(graph: grimp.ImportGraph) -> Imports:
    """Every import within Onethrone, as (importer, imported)."""
    return sorted(
        (module, other) for module in graph.modules for other in graph.find_modules_directly_imported_by(module)
    )


def owner_of(module: str) -> str | None:
    return module.split(".")[2] if module.startswith(f"{PLUGINS}.") else None


def test_every_folder_is_an_installed_plug_in() -> None:
    assert extension.unusable() == {}
    assert {file.parent.name for file in ROOT.glob("plugins/*/__init__.py")} <= extension.installed().keys()


def test_the_core_imports_no_plug_in(imports: Imports) -> None:
    assert [(module, other) for module, other in imports if owner_of(other) and not owner_of(module)] == []


def test_a_plug_in_imports_only_the_plug_ins_that_it_declares(imports: Imports) -> None:
    undeclared = []
    for module, other in imports:
        if (name := owner_of(module)) and owner_of(other):
            plugin = extension.installed()[name]
            if owner_of(other) not in (name, *plugin.needs, *plugin.extends):
                undeclared.append((module, other))
    assert undeclared == []


def documented_modules() -> list[str]:
    """The modules in the page's tables, and those in its list by package."""
    page = (ROOT / "docs/public-modules.md").read_text()
    names = re.findall(r"^\| `([\w.]+)` \| \S", page, re.MULTILINE)
    for package, modules in re.findall(r"^- `([\w.]+)`: (.+)", page, re.MULTILINE):
        names += [f"{package}.{module}" for module in re.findall(r"`([^`]+)`", modules)]
    return [f"onethrone.{name.removeprefix('onethrone.')}" for name in names]


@pytest.fixture(scope="module")
def imports_of_core(graph: grimp.ImportGraph, imports: Imports) -> Imports:
    """What our plug-ins, the examples and the guides for plug-ins import from the core."""
    found = [(module, other) for module, other in imports if owner_of(module)]
    modules = graph.modules
    for file in [*ROOT.glob("examples/**/*.py"), *(ROOT / "docs" / guide for guide in GUIDES)]:
        for package, names in FROM_IMPORT.findall(file.read_text(encoding="utf-8")):
            paths = [f"{package}.{name}" for name in re.findall(r"(\w+)(?: as \w+)?", names)]
            found += [(str(file), path if path in modules else package) for path in paths]
    return [(module, other) for module, other in found if not owner_of(other)]


def test_plug_ins_import_only_the_documented_modules_of_the_core(imports_of_core: Imports) -> None:
    public = {"onethrone", *documented_modules()}
    unlisted = {other: module for module, other in imports_of_core if other not in public}
    assert not unlisted, f"docs/public-modules.md lacks these, each shown with one importer: {unlisted}"


def test_no_documented_module_is_stale_private_or_repeated(imports_of_core: Imports) -> None:
    documented = documented_modules()
    api = {f"onethrone.{file.stem}" for file in ROOT.glob("onethrone/*.py")}  # users import these, even if we do not
    assert set(documented) - api - {other for _, other in imports_of_core} == set()
    assert [name for name in documented if "._" in name or documented.count(name) > 1] == []


def test_there_are_at_most_twenty_extension_points() -> None:
    assert len(POINTS) <= 20


@pytest.mark.parametrize("point", POINTS)
def test_an_extension_point_has_two_users(point: str) -> None:
    users = {name for name, _ in extension.ExtensionPoint[object](point).installed()}
    if point == "hosts":  # labs, containers and VMs implement it, and they belong to the core
        users.update(named.name for named in registry.BUILT_IN)
    assert len(users) >= 2
