"""The placeholders and settings of a TOML system.

The model.  A placeholder is a name in braces.  Those of the `[settings]` are filled in first, in every text of the
file, so a setting may itself contain one of the others.  Those of a server are filled in for each host.

The rules:

1.  Any other brace is left alone, and so is the shell's `${name}`.  To keep `{host}` as it is, write `{ host }`.
2.  A value is inserted as it is, without quotes.
3.  A setting has the type of its default.  One whose name ends in `_s` is in seconds.
4.  Braces may also hold sums and products of numbers and numeric settings, so that a bound can follow from a timeout.
5.  Any value may be conditional: `{ when = CONDITION, then = A, else = B }`.  The condition is in JMESPath, about the
    settings.  If it is false and there is no `else`, the key is left out.

>>> with_settings({"durability": {"when": "w == 'majority'", "then": "always"}}, {"w": "1"})
{'settings': {'w': '1'}}
>>> with_settings({"convergence": "{3 * election_s + 5}s"}, {"election_s": 1.5})["convergence"]
'9.5s'
>>> fill('{"w": {w}, "home": "${w}"}', {"w": "1"})
'{"w": 1, "home": "${w}"}'
"""

from __future__ import annotations

import difflib
import math
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any

from onethrone.checker.schema import EnsembleSettings
from onethrone.harness.common import toml
from onethrone.harness.common.toml import Document, Problem

Value = str | int | float | bool
"""The value of a setting."""

BUILT_IN = (
    "host",
    "sid",
    "index",
    "address",
    "dns_name",
    "id",
    "first",
    "count",
    "peers",
    "others",
    "programs",
    "value",
)
"""The placeholders that every file has."""
OF_MEMBER = {f"member_{name}": name for name in ("host", "sid", "index", "address", "dns_name", "id")}
"""The placeholders of the server that joins or leaves, each with the one whose value it has on that server's host."""

_PLACEHOLDER = re.compile(r"(?<!\$)\{([a-z][a-z0-9_]*)\}")
_OPERAND = r"(?:[a-z][a-z0-9_]*|[0-9]{1,9}(?:\.[0-9]+)?)"
_FORMULA = re.compile(rf"(?<!\$)\{{({_OPERAND}(?: [+*] {_OPERAND})+)\}}")
_NAME = re.compile(r"[a-z][a-z0-9_]{0,39}")
_RESERVED = (*BUILT_IN, "problems")  # the second is a method of `SystemSettings`
_NUMBERS = ("ports", "port", "stores", "snapshot_writes", "count", "quorum", "replicas_required")
"""Keys that take whole numbers, which a file writes in quotes if they come from a setting."""
_FLAGS = ("holds_lock", "failsafe")
"""The same for true or false."""
_DEPTH_MAX = 8
"""No key of the format is nested deeper."""
_SIMILAR = 0.75


def fill(text: str, values: Mapping[str, str], quote: Callable[[str], str] = str) -> str:
    """Replace the placeholders that have a value."""
    return _PLACEHOLDER.sub(lambda match: quote(values[match[1]]) if match[1] in values else match[0], text)


def uses_names(file: object) -> bool:
    """Whether any text of a parsed file has the placeholder `{dns_name}`."""
    return "{dns_name}" in repr(file)


def defaults(table: Any, problems: list[Problem]) -> dict[str, Value]:
    """The valid settings of the table `[settings]`.  Each other one adds to `problems`."""
    if not isinstance(table, dict):
        problems.append(Problem("", "settings", f"must be a table, not {toml.describe_value(table)}"))
        return {}
    valid, hints = {}, {}
    for name, value in table.items():
        if problem := _problem(name, value):
            problems.append(Problem("settings", name, problem))
        else:
            valid[name], hints[name] = value, float if name.endswith("_s") else type(value)
    return toml.decode_fields(valid, hints, problems, "settings")


def _problem(name: str, value: Any) -> str:
    if name in _RESERVED:
        return "this name is reserved; choose another one"
    if not _NAME.fullmatch(name):
        return "the name must start with a letter, and consist of at most 40 lowercase letters, digits and '_'"
    if name == "version" and not isinstance(value, str):
        return f'must be a string such as "1.10", not {toml.describe_value(value)}'
    if name in EnsembleSettings.__struct_fields__ and (type(value) is not int or value < 0):
        return (
            f"must be a non-negative integer, not {toml.describe_value(value)}, because this name has a fixed meaning "
            "in histories"
        )
    if not isinstance(value, Value):
        return f"must be a string, a number or a boolean, not {toml.describe_value(value)}"
    return ""


def with_settings(
    document: Document, changes: Mapping[str, Value] | None = None, problems: list[Problem] | None = None
) -> Document:
    """The document with its settings and these changes, both in `[settings]` and in place of their placeholders.

    Each invalid setting of the document is left out, and adds to `problems`.
    """
    settings = {**defaults(document.get("settings", {}), [] if problems is None else problems), **(changes or {})}
    values = {name: _as_text(value) for name, value in settings.items()}

    def filled(key: str, value: Any, depth: int) -> Any:
        if isinstance(value, str):
            text = _FORMULA.sub(lambda match: _evaluate(match[1], settings) or match[0], value)
            text = fill(text, values)
            if key in _FLAGS and text != value and text in ("true", "false"):
                return text == "true"
            return int(text) if key in _NUMBERS and text != value and re.fullmatch("[0-9]{1,18}", text) else text
        if isinstance(value, list) and depth < _DEPTH_MAX:
            return [filled(key, item, depth + 1) for item in value]
        if isinstance(value, dict) and depth < _DEPTH_MAX:
            return table(key, value, depth + 1)
        return value

    def table(at: str, written: dict[str, Any], depth: int) -> dict[str, Any]:
        chosen = {key: _chosen(at, key, value, settings, problems) for key, value in written.items()}
        return {key: filled(key, value, depth) for key, value in chosen.items() if value is not None}

    return table("", document, 0) | {"settings": settings}


def _chosen(at: str, key: str, value: Any, settings: Mapping[str, Value], problems: list[Problem] | None) -> Any:
    """The value, or the branch of a conditional one (rule 5).  None leaves the key out."""
    while isinstance(value, dict) and {"when", "then"} <= value.keys() <= {"when", "then", "else"}:
        from onethrone.harness.systems.toml_system import patterns  # RE2 is slow to import

        try:
            value = value.get("then" if patterns.holds(str(value["when"]), settings) else "else")
        except ValueError as error:
            if problems is not None:
                problems.append(Problem(at, key, f"when: {error}"))
            return None
    return value


def _evaluate(formula: str, settings: Mapping[str, Value]) -> str:
    """The value of a sum of products.  Empty unless it has names, and all of them are numeric settings."""
    terms = [term.split(" * ") for term in formula.split(" + ")]
    names = [factor for term in terms for factor in term if factor[0].isalpha()]
    if not names or any(type(settings.get(name)) not in (int, float) for name in names):
        return ""
    total = sum(math.prod(float(str(settings.get(factor, factor))) for factor in term) for term in terms)
    return _as_text(round(total, 6))


def _as_text(value: Value) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    return str(value).removesuffix(".0") if isinstance(value, float) else str(value)


def misspelled(document: Document, settings: Collection[str]) -> Iterator[Problem]:
    """Names in braces that look like a mistake: they resemble a placeholder, or stand in the command `start`.

    They are not errors, because awk, jq and Python use the same notation.
    """
    services = [*document["services"], "servers"] if isinstance(document.get("services"), dict) else ()
    for path, text in _texts(document, ()):
        known = [*settings, *services, *BUILT_IN, *(OF_MEMBER if path[0] == "membership" else ())]
        known += ["client_port"]  # not reserved, since files have settings of that name
        known += ["key"] if path == ("clients", "append") else []
        for name in dict.fromkeys(match[1] for match in _PLACEHOLDER.finditer(text) if match[1] not in known):
            close = difflib.get_close_matches(name, known, n=1, cutoff=_SIMILAR)
            if close or name == "version" or path in (("start",), ("membership", "start")):
                hint = f"did you mean {{{close[0]}}}?" if close else "is it missing from [settings]?"
                message = (
                    f"{{{name}}} is not a known placeholder, so it is left unchanged ({hint} If you mean it "
                    f"literally, write {{ {name} }})"
                )
                yield Problem(".".join(path[:-1]), path[-1], message)


def _texts(value: Any, path: toml.KeyPath, depth: int = 0) -> Iterator[tuple[toml.KeyPath, str]]:
    if isinstance(value, str):
        yield path, value
    elif isinstance(value, dict) and depth < _DEPTH_MAX:
        for key, item in value.items():
            yield from _texts(item, (*path, key), depth + 1)
    elif isinstance(value, list) and depth < _DEPTH_MAX:
        for item in value:
            yield from _texts(item, path, depth + 1)
