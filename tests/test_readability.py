"""Rules for readable product code that ruff cannot check."""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import pytest

from tests.support.paths import PRODUCT

ROOT = Path(__file__).parents[1]
RULE_NUMBER = re.compile(r"\brules? \d", re.IGNORECASE)

Rule = Callable[[Iterable[ast.AST]], Iterator[int]]
"""Yields the numbers of the lines that violate the rule."""


@pytest.fixture(scope="module")
def product_modules() -> dict[str, ast.Module]:
    """Returns the syntax tree of every product module, by its path in the repository."""
    files = [file for folder in PRODUCT for file in (ROOT / folder).rglob("*.py")]
    files += (ROOT / "onethrone").glob("*.py")
    return {file.relative_to(ROOT).as_posix(): ast.parse(file.read_text(encoding="utf-8")) for file in sorted(files)}


def loops_over_conditional_expressions(nodes: Iterable[ast.AST]) -> Iterator[int]:
    """Finds code such as `for x in xs if ready else ()`, which hides an `if` statement in a loop's header."""
    for node in nodes:
        if isinstance(node, ast.For | ast.comprehension) and isinstance(node.iter, ast.IfExp):
            yield node.iter.lineno
        if isinstance(node, ast.YieldFrom | ast.Starred) and isinstance(node.value, ast.IfExp):
            yield node.lineno


def nested_conditional_expressions(nodes: Iterable[ast.AST]) -> Iterator[int]:
    """Finds code such as `a if x else b if y else c`."""
    for node in nodes:
        if isinstance(node, ast.IfExp) and any(isinstance(part, ast.IfExp) for part in (node.body, node.orelse)):
            yield node.lineno


def is_truth_value(node: ast.AST) -> bool:
    """Returns True if the expression is a boolean, as far as its syntax and its name show."""
    if isinstance(node, ast.Compare) or (isinstance(node, ast.UnaryOp) and isinstance(node.op, ast.Not)):
        return True
    if isinstance(node, ast.BoolOp):
        return all(is_truth_value(value) for value in node.values)
    if isinstance(node, ast.Call):
        return is_truth_value(node.func)
    name = getattr(node, "id", None) or getattr(node, "attr", "")
    return name in ("any", "all", "bool", "isinstance") or name.lstrip("_").startswith(("is_", "has_"))


def arithmetic_with_truth_values(nodes: Iterable[ast.AST]) -> Iterator[int]:
    """Finds code such as `"s" * (count > 1)` and `total += is_late`."""
    for node in nodes:
        if isinstance(node, ast.BinOp | ast.AugAssign) and isinstance(node.op, ast.Add | ast.Sub | ast.Mult):
            operands = [node.left, node.right] if isinstance(node, ast.BinOp) else [node.value]
            if any(is_truth_value(operand) for operand in operands):
                yield node.lineno


def rules_cited_by_number(nodes: Iterable[ast.AST]) -> Iterator[int]:
    """Finds docstrings such as "Applies rule 3.", which make no sense without the module's own docstring."""
    for node in nodes:
        if isinstance(node, ast.FunctionDef | ast.ClassDef) and RULE_NUMBER.search(ast.get_docstring(node) or ""):
            yield node.lineno


EXAMPLES: dict[Rule, tuple[str, str]] = {
    loops_over_conditional_expressions: ("for x in xs if ready else (): pass", "for x in xs: pass"),
    nested_conditional_expressions: ("a if x else b if y else c", "a if x else b"),
    arithmetic_with_truth_values: ("gray *= any(xs)", "gray *= len(xs)"),
    rules_cited_by_number: ("def f(): 'Applies rule 3.'", "def f(): 'Applies the 3 firewall rules.'"),
}
"""For each rule, code that violates it and code that does not."""


@pytest.mark.parametrize("rule", EXAMPLES)
def test_the_rule_tells_its_two_examples_apart(rule: Rule) -> None:
    bad, good = EXAMPLES[rule]
    assert list(rule(ast.walk(ast.parse(bad)))) == [1]
    assert list(rule(ast.walk(ast.parse(good)))) == []


@pytest.mark.slow
def test_the_product_follows_the_rules(product_modules: dict[str, ast.Module]) -> None:
    violations = []
    for path, tree in product_modules.items():
        # Most nodes are leaves, which violate no rule by themselves.
        nodes = [node for node in ast.walk(tree) if not isinstance(node, (ast.Name, ast.Constant, ast.expr_context))]
        violations += [f"{path}:{line}: {rule.__name__}" for rule in EXAMPLES for line in rule(nodes)]
    assert violations == []


@pytest.mark.slow
def test_public_class_names_are_unique(product_modules: dict[str, ast.Module]) -> None:
    paths_by_name = defaultdict(list)
    for path, tree in product_modules.items():
        for node in tree.body:
            if isinstance(node, ast.ClassDef) and not node.name.startswith("_"):
                paths_by_name[node.name].append(path)
    assert {name: paths for name, paths in paths_by_name.items() if len(paths) > 1} == {}
