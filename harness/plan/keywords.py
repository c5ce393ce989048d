"""Validates the keyword arguments of a call to the Python API."""

from __future__ import annotations

import types
import typing
from collections.abc import Mapping, Sequence
from os import PathLike
from typing import Any, Literal, get_args, get_origin

from onethrone.harness import Option, UsageError
from onethrone.harness.plan.options import DeclaredOption, Options, all_options, declarations
from onethrone.harness.util.formats.toml import did_you_mean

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
    """Raises UsageError, with a line per problem, unless the values match the TypedDict `keywords`. None is allowed."""
    hints = all_options() if keywords is Options else declarations(keywords)
    problems = [problem for key, value in values.items() if (problem := _problem(key, value, hints))]
    if problems:
        raise UsageError("\n".join(problems))


def _problem(key: str, value: Any, hints: Mapping[str, DeclaredOption]) -> str | None:
    """Returns an error message if the keyword is unknown or its value is invalid, and otherwise None."""
    if key not in hints:
        renamed = next((name for name in hints if str(Option(name)) == f"--{key.replace('_', '-')}"), key)
        return f"unknown keyword {key!r}{did_you_mean(renamed, hints)}"
    if value is None:
        return None
    hint, least, most, _ = hints[key]
    if not _fits(value, hint):
        return f"{key}: must be {_describe(hint)}, not {value!r:.100}"
    if (isinstance(value, str) and not value.strip()) or (key in ("hosts", "faults") and not value):
        return f"{key}: the value is empty; omit it, or pass None"
    if least is not None and not least <= value <= most:
        return f"{key}: must be from {least:.10g} to {most:.10g}, not {value!r:.100}"
    return None


def _fits(value: object, hint: Any) -> bool:
    """Returns True if the value has the type `hint`. An int is accepted as a float, but a bool is not a number."""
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
    """Describes a type for an error message, such as "a string or a path"."""
    origin, arguments = get_origin(hint) or hint, get_args(hint)
    if origin in (types.UnionType, typing.Union):
        return " or ".join(map(_describe, arguments))
    if origin is Literal:
        return " or ".join(map(repr, arguments))
    if origin is Sequence:
        return f"a list (each {_describe(arguments[0])})"
    return _NOUNS.get(origin, "a function")
