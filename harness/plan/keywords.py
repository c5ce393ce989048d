"""Checks the keywords of a call of the Python API."""

from __future__ import annotations

import types
import typing
from collections.abc import Mapping, Sequence
from os import PathLike
from typing import Any, Literal, get_args, get_origin

from onethrone.harness import Option, UsageError
from onethrone.harness.common.toml import did_you_mean
from onethrone.harness.plan.options import Declaration, declarations

_NOUNS: dict[object, str] = {
    str: "a string",
    int: "a whole number",
    float: "a number",
    bool: "True or False",
    PathLike: "a path",
    Mapping: "a dict",
    Sequence: "a list",
    type: "a class",
    type(None): "None",
}


def check_keywords(values: Mapping[str, object], keywords: type) -> None:
    """Raise UsageError, a line for each problem, unless the values fit the TypedDict `keywords`.  None always fits."""
    hints = declarations(keywords)
    problems = [problem for key, value in values.items() if (problem := _problem(key, value, hints))]
    if problems:
        raise UsageError("\n".join(problems))


def _problem(key: str, value: Any, hints: Mapping[str, Declaration]) -> str:
    if key not in hints:
        renamed = next((name for name in hints if str(Option(name)) == f"--{key.replace('_', '-')}"), key)
        return f"unknown keyword {key!r}{did_you_mean(renamed, hints)}"
    if value is None:
        return ""
    hint, least, most, _ = hints[key]
    if not _fits(value, hint):
        return f"{key}: must be {_describe(hint)}, not {value!r:.100}"
    if (isinstance(value, str) and not value.strip()) or (key in ("hosts", "faults") and not value):
        return f"{key}: the value is empty; omit it, or pass None"
    if least is not None and not least <= value <= most:
        return f"{key}: must be from {least:.10g} to {most:.10g}, not {value!r:.100}"
    return ""


def _fits(value: object, hint: Any) -> bool:
    origin, arguments = get_origin(hint) or hint, get_args(hint)
    if origin in (types.UnionType, typing.Union):
        return any(_fits(value, argument) for argument in arguments)
    if origin is Literal:
        return value in arguments
    if origin is Sequence:
        return isinstance(value, list | tuple) and all(_fits(element, arguments[0]) for element in value)
    if origin in (int, float):
        return isinstance(value, int | origin) and not isinstance(value, bool)
    return isinstance(value, origin)


def _describe(hint: Any) -> str:
    origin, arguments = get_origin(hint) or hint, get_args(hint)
    if origin in (types.UnionType, typing.Union):
        return " or ".join(map(_describe, arguments))
    if origin is Literal:
        return " or ".join(map(repr, arguments))
    if origin is Sequence:
        return f"a list (each {_describe(arguments[0])})"
    return _NOUNS.get(origin, "a function")
