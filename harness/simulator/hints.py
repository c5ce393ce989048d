"""What the compiler is told beside the sources (`harness.simulator.compiled`).

Code that runs on hosts cannot import mypyc's decorators, and is easier to read without them.  So they are added to the
copy that is compiled.  Every line keeps its number, since a core that fails says where.

    ACK, PING = 3, 5        ->  ACK: Final = 3; PING: Final = 5      any other global is looked up at each use
    class Send(Value):      ->  @mypyc_attr(acyclic=True, ...)       the garbage collector need not know of it
"""

from __future__ import annotations

import ast

_IMPORTS = "; from typing import Final as _Final; from mypy_extensions import mypyc_attr as _mypyc_attr"

_BY_BASE = {"Value": "acyclic=True, free_list_len=1", "Happening": "free_list_len=1"}
"""Thousands of these are made in a run, and the next one can take the memory of the last."""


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
            case ast.ClassDef("Value"):
                lines[at - 1] = "@_mypyc_attr(acyclic=True)"
            case ast.ClassDef(bases=[ast.Name(base)]) if base in _BY_BASE and not lines[at - 1]:
                lines[at - 1] = f"@_mypyc_attr({_BY_BASE[base]})"
    return "\n".join(lines) + "\n"
