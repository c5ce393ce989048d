"""What `node` may import from outside.  import-linter holds the order of its own modules (pyproject.toml)."""

from __future__ import annotations

import ast
import sys
from pathlib import Path

from onethrone import node

NODE = Path(node.__file__).parent


def imported_packages(folder: Path) -> set[str]:
    """The top-level packages that the modules in the folder import, also in functions and for type checkers."""
    statements = [statement for path in folder.rglob("*.py") for statement in ast.walk(ast.parse(path.read_text()))]
    names = {alias.name for statement in statements if isinstance(statement, ast.Import) for alias in statement.names}
    names |= {statement.module or "" for statement in statements if isinstance(statement, ast.ImportFrom)}
    return {name.partition(".")[0] for name in names}


def test_node_imports_nothing_but_itself_and_the_standard_library() -> None:
    assert imported_packages(NODE) - sys.stdlib_module_names == {"onethrone"}


def test_the_core_imports_nothing_that_does_input_or_output() -> None:
    """The core is (now, event) in, effects out."""
    allowed = {"onethrone", "__future__", "bisect", "collections", "dataclasses", "sys", "typing"}
    assert imported_packages(NODE / "protocol") <= allowed
