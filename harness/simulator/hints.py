"""What the compiler is told beside the sources (`harness.simulator.compiled`).

Code that runs on hosts cannot import mypyc's decorators, and is easier to read without them.  So they are added to the
copy that is compiled.  Every line keeps its number, since a core that fails says where.

    ACK, PING = 3, 5        ->  ACK: Final = 3; PING: Final = 5      any other global is looked up at each use
    class Send(Value):      ->  @mypyc_attr(free_list_len=1)         the next one takes the memory of the last
    @dataclass class Peer:  ->  class Peer: ... def __init__(...)    what `dataclass` generates is interpreted
"""

from __future__ import annotations

import ast

_IMPORTS = "; from typing import Final as _Final; from mypy_extensions import mypyc_attr as _mypyc_attr"

_FREQUENT = ("Value", "Happening")
"""Thousands of these are made in a run.  Do not hint `acyclic`: mypyc 2.5 then corrupts memory when it frees one that
lies deep in other garbage.  And no `__del__` may make one: a freed object is offered again before it is cleared."""


def with_hints(text: str) -> str:
    """The source of a module, which has to import from `__future__`, as it is compiled."""
    lines = text.splitlines()
    for statement in ast.parse(text).body:
        at = statement.lineno - 1
        match statement:
            case ast.ImportFrom(module="__future__"):
                lines[at] += _IMPORTS
            case ast.Assign([ast.Name(name)]) if name.isupper() and len(name) > 1:  # one letter is a TypeVar
                lines[at] = lines[at].replace(" = ", ": _Final = ", 1)
            case ast.Assign([ast.Tuple(names)], ast.Tuple(values)) if statement.end_lineno == statement.lineno:
                pairs = zip(map(ast.unparse, names), map(ast.unparse, values), strict=True)
                lines[at] = "; ".join(f"{name}: _Final = {value}" for name, value in pairs)
            case ast.ClassDef(decorator_list=[ast.Name("dataclass")], bases=[], body=body) if _are_fields(body):
                _spell_out(statement, lines)
            case ast.ClassDef(bases=[ast.Name(base)]) if base in _FREQUENT and not lines[at - 1]:
                lines[at - 1] = "@_mypyc_attr(free_list_len=1)"
    return "\n".join(lines) + "\n"


def _are_fields(body: list[ast.stmt]) -> bool:
    return all(isinstance(statement, ast.AnnAssign | ast.Expr) for statement in body)


def _spell_out(dataclass: ast.ClassDef, lines: list[str]) -> None:
    """Writes `__init__` and `__eq__` into the empty lines after the class.  It has no `__repr__` then.

    The arguments end before the first field with a factory.  The build fails if a caller gives more.
    """
    arguments: list[str] = []
    values: dict[str, str] = {}
    for field in dataclass.body:
        if isinstance(field, ast.AnnAssign):
            name = ast.unparse(field.target)
            lines[field.lineno - 1] = f"    {name}: {ast.unparse(field.annotation)}"
            match field.value:
                case ast.Call(keywords=[ast.keyword("default_factory", factory)]):
                    values[name] = f"{ast.unparse(factory)}()"
                case ast.expr() as default if len(arguments) < len(values):
                    values[name] = ast.unparse(default)
                case _:
                    values[name] = name
                    arguments.append(ast.unparse(field))
    assigned = "; ".join(f"self.{name} = {value}" for name, value in values.items())
    equal = " and ".join([f"type(other) is {dataclass.name}", *(f"self.{name} == other.{name}" for name in values)])
    end = dataclass.end_lineno or 0
    if lines[end : end + 2] != ["", ""]:
        raise SystemExit(f"compiled: two empty lines have to follow the dataclass {dataclass.name}")
    lines[dataclass.lineno - 2] = ""
    lines[end] = f"    def __init__(self, {', '.join(arguments)}) -> None: {assigned}"
    lines[end + 1] = f"    def __eq__(self, other: object) -> bool: return {equal}"
