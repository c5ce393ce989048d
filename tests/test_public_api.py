"""The public modules of `onethrone`: they are documented, and they are enough for a plug-in."""

from __future__ import annotations

import dataclasses
import importlib
import inspect
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from onethrone import errors, harness, systems
from tests.support.paths import ROOT

PUBLIC = sorted(f"onethrone.{file.stem}" for file in (ROOT / "onethrone").glob("[!_]*.py") if file.stem != "parts")
"""Only the core uses `parts`, so docs/public-modules.md does not list it."""
INTERFACES = [
    "onethrone.harness.systems.interface",
    "onethrone.harness.systems.reports",
    "onethrone.harness.workloads.interface",
]
INTERNAL_IMPORT = re.compile(r"^ *(?:from|import) (?:onethrone\.)?(?:harness|checker|nemesis|node)\b.*", re.MULTILINE)


def public_objects(module_name: str) -> Iterator[Any]:
    module = importlib.import_module(module_name)
    own = [name for name, value in vars(module).items() if getattr(value, "__module__", "") == module_name]
    for name in getattr(module, "__all__", own):
        value = getattr(module, name)
        if not name.startswith("_") and (inspect.isclass(value) or inspect.isfunction(value)):
            yield value


def function_gaps(function: Any, doc: str | None) -> Iterator[str]:
    """What a Google-style docstring lacks."""
    signature = inspect.signature(function)
    section = (doc or "").partition("Args:")[2]
    gaps = [name for name in signature.parameters if name not in ("self", "cls") and f" {name}: " not in section]
    if not doc:
        gaps.append("a docstring")
    elif signature.return_annotation not in (None, "None") and not re.search("Returns:|Yields:", doc):
        gaps.append("Returns")
    yield from (f"{function.__qualname__} lacks {gap}" for gap in gaps)


def source_of(cls: type) -> str:
    """`onethrone.errors` sets the `__module__` of its errors, and `inspect` then cannot find their source."""
    if cls.__module__ != errors.__name__:
        return inspect.getsource(cls)
    parts = (part for module in (harness, errors) for part in inspect.getsource(module).split("\n\n\n"))
    return next(part for part in parts if part.startswith(f"class {cls.__name__}("))


def class_gaps(cls: type) -> Iterator[str]:
    doc, source = cls.__doc__ or "", source_of(cls)
    if doc.partition("\n")[0] not in source or not doc:  # a dataclass invents a docstring
        yield f"{cls.__name__} lacks a docstring"
    attributes = "".join(base.__doc__ or "" for base in cls.__mro__)  # a base class documents the inherited fields
    for field in dataclasses.fields(cls) if dataclasses.is_dataclass(cls) else ():
        has_own_docstring = re.search(rf'^    {field.name}: .*\n    """', source, re.MULTILINE)
        if not (field.name.startswith("_") or f" {field.name}: " in attributes or has_own_docstring):
            yield f"{cls.__name__} lacks {field.name}"
    for name, member in vars(cls).items():
        function = getattr(member, "__func__", member)
        if name == "__init__" and "def __init__" in source:
            yield from function_gaps(function, function.__doc__ or doc)
        elif isinstance(member, property) and not name.startswith("_") and not member.__doc__:
            yield f"{cls.__name__}.{name} lacks a docstring"
        elif inspect.isfunction(function) and not name.startswith("_"):
            yield from function_gaps(function, function.__doc__)


@pytest.mark.parametrize("module", [*PUBLIC, *INTERFACES])
def test_every_public_name_documents_its_parameters_and_its_result(module: str) -> None:
    gaps = [
        gap
        for value in public_objects(module)
        for gap in (class_gaps(value) if inspect.isclass(value) else function_gaps(value, value.__doc__))
    ]
    assert gaps == []


@pytest.mark.parametrize("module", PUBLIC)
def test_a_public_module_lists_its_names_and_shows_an_example(module: str) -> None:
    imported = importlib.import_module(module)
    assert all(hasattr(imported, name) for name in imported.__all__)
    assert "from onethrone" in (imported.__doc__ or "")


def test_every_protocol_of_the_interfaces_is_public() -> None:
    classes = {value.__name__ for module in INTERFACES for value in public_objects(module) if inspect.isclass(value)}
    assert classes <= set(systems.__all__)


def test_examples_toys_and_docs_import_only_public_modules() -> None:
    files = [*ROOT.glob("examples/**/*.py"), *ROOT.glob("tests/toys/*.py"), ROOT / "README.md"]
    files += [ROOT / "docs/system-plug-ins.md"]
    # This example may use all of docs/public-modules.md, which tests/structure/test_imports.py enforces.
    files = [file for file in files if not file.is_relative_to(ROOT / "examples/plugin")]
    imports = {str(file): INTERNAL_IMPORT.findall(file.read_text(encoding="utf-8")) for file in files}
    assert {file: lines for file, lines in imports.items() if lines} == {}


def test_importing_the_package_imports_nothing_else() -> None:
    code = "import sys; before = {*sys.modules}; import onethrone; print(*{*sys.modules} - before)"
    assert subprocess.check_output([sys.executable, "-S", "-c", code], cwd=ROOT, text=True, timeout=60) == "onethrone\n"


@pytest.mark.slow
def test_the_example_of_systems_parses_a_log_through_python_m_onethrone(tmp_path: Path) -> None:
    example = re.findall(r"```python\n(.*?)```", (ROOT / "docs/system-plug-ins.md").read_text(), re.DOTALL)[0]
    (tmp_path / "thing.py").write_text(example)
    (tmp_path / "server.log").write_text("starting\nno leader\nn1 leads term 3\n")
    for name in ("node", "harness", "click"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('a file in the working directory was imported')\n")
    command = [sys.executable, "-m", "onethrone", "system", "check", "thing:Thing", "--log", "server.log"]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 0, result.stderr
    assert "line 3: is leader in epoch 3" in result.stdout
