"""Plug-ins use no private name of the core: not by import, not as an attribute, and not in a subclass.

This reads the source, because only that shows the attributes of instances. It finds a base class by its name, which
tests/test_readability.py keeps unique.
"""

from __future__ import annotations

import ast
from collections import defaultdict
from collections.abc import Iterable, Iterator

import pytest

from tests.support.paths import CORE, ROOT

OF_STANDARD_LIBRARY = {"_asdict", "_exit", "_fields", "_replace"}


def is_private(name: str) -> bool:
    return name.startswith("_") and name != "_" and not name.endswith("__")


def is_on_self(node: ast.Attribute) -> bool:
    return ast.unparse(node.value) in ("self", "cls", "super()")


def private_members(scope: ast.ClassDef | ast.Module) -> set[str]:
    """Returns the private names that a class or a module defines, and those that a class uses through `self`."""
    names = set()
    for node in scope.body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            names.add(node.name)
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            variables = [part for part in ast.walk(node) if isinstance(part, ast.Name)]
            names.update(variable.id for variable in variables if isinstance(variable.ctx, ast.Store))
    if isinstance(scope, ast.ClassDef):
        names.update(node.attr for node in private_attributes(scope) if is_on_self(node))
    return set(filter(is_private, names))


def private_attributes(tree: ast.AST) -> list[ast.Attribute]:
    return [node for node in ast.walk(tree) if isinstance(node, ast.Attribute) and is_private(node.attr)]


def classes_in(tree: ast.AST) -> list[ast.ClassDef]:
    return [node for node in ast.walk(tree) if isinstance(node, ast.ClassDef)]


def base_names(cls: ast.ClassDef) -> set[str]:
    return {ast.unparse(base).partition("[")[0].rpartition(".")[2] for base in cls.bases}


def ancestors(names: set[str], bases: dict[str, set[str]]) -> set[str]:
    more = names.union(*(bases[name] for name in names))
    return names if more == names else ancestors(more, bases)


def private_imports(tree: ast.Module) -> Iterator[str]:
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom):
            path = (node.module or "").split(".")
            if path[0] == "onethrone" and "plugins" not in path:
                yield from filter(is_private, [*path, *(alias.name for alias in node.names)])


def private_uses(core: Iterable[str], plugins: dict[str, str]) -> list[tuple[str, str]]:
    """Returns (file, name) for each private name in the `core`'s sources that one of the plug-ins' files uses."""
    members: dict[str, set[str]] = defaultdict(set)
    bases: dict[str, set[str]] = defaultdict(set)
    for tree in map(ast.parse, core):
        members["<module>"] |= private_members(tree)
        for cls in [node for node in tree.body if isinstance(node, ast.ClassDef)]:
            members[cls.name] |= private_members(cls)
            bases[cls.name] |= base_names(cls)
    of_core = set[str]().union(*members.values()) - OF_STANDARD_LIBRARY
    uses, subclasses = [], []
    for file, source in plugins.items():
        tree = ast.parse(source)
        # We do not know an object's type. If the file has a member of that name, we assume that it means its own.
        foreign = {node.attr for node in private_attributes(tree) if not is_on_self(node)}
        for cls in classes_in(tree):
            own = private_members(cls)
            foreign -= own
            bases[cls.name] |= base_names(cls)
            subclasses.append((file, base_names(cls), own))
        uses += [(file, name) for name in (*private_imports(tree), *(foreign & of_core))]
    for file, parents, own in subclasses:
        uses += [(file, name) for ancestor in ancestors(parents, bases) for name in own & members[ancestor]]
    return sorted(uses)


SMALL_CORE = "_LIMIT = 1\nclass Base:\n def _step(self): self._count = 0\nclass Middle(Base): pass"


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("from onethrone.core import _LIMIT", ["_LIMIT"]),
        ("from onethrone._core import Base", ["_core"]),
        ("core._LIMIT", ["_LIMIT"]),
        ("Base()._step()", ["_step"]),
        ("class Mine(core.Middle):\n def _step(self): pass", ["_step"]),
        ("class Ours(Base): pass\nclass Mine(Ours):\n def f(self): return self._count", ["_count"]),
        ("class Mine(Base):\n def __init__(self): self._own = 1", []),
        ("class Unrelated:\n def _step(self, other): other._step()", []),
    ],
)
def test_every_way_to_use_a_private_name_is_noticed(source: str, expected: list[str]) -> None:
    assert [name for _, name in private_uses([SMALL_CORE], {"plugin.py": source})] == expected


@pytest.mark.slow
def test_plug_ins_use_no_private_name_of_the_core() -> None:
    core = [file for folder in (*CORE, "onethrone/declarations") for file in (ROOT / folder).rglob("*.py")]
    core += ROOT.glob("onethrone/*.py")
    plugins = {str(file.relative_to(ROOT)): file.read_text(encoding="utf-8") for file in ROOT.glob("plugins/**/*.py")}
    assert plugins
    assert private_uses((file.read_text(encoding="utf-8") for file in core), plugins) == []
