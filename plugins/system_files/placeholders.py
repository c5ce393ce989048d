"""The placeholders and settings of a TOML system.

A placeholder is a name in braces. The placeholders of `[settings]` are filled in first, in every string of the file.
A server's placeholders, such as `{host}`, are filled in later for each host, so a setting's value may contain them.

The rules:

1.  Any other brace is left alone, and so is the shell's `${name}`. To keep `{host}` as it is, write `{ host }`.
2.  A value is inserted as it is, without quotes.
3.  A setting has the type of its default. One whose name ends in `_s` is in seconds.
4.  Braces may also hold sums, differences and products of numbers and numeric settings, as in a deadline.
5.  Any value may be conditional: `{ when = CONDITION, then = A, else = B }`. The condition is in JMESPath, about the
    settings. If it is false and there is no `else`, the key is left out.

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

from onethrone.checker.model.schema import EnsembleSettings
from onethrone.harness.util.formats import toml
from onethrone.harness.util.formats.toml import Document, Problem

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
"""Maps each placeholder for the server that joins or leaves to that server's own, such as `member_id` to `id`."""
OF_STORE = ("endpoints", "endpoint", "urls", "hosts", "ports", "directory")
"""The extra placeholders of `[as_store]`, which `plugins.leases.systems.stores` fills in."""

_PLACEHOLDER = re.compile(r"(?<!\$)\{([a-z][a-z0-9_]*)\}")
_OPERAND = r"(?:[a-z][a-z0-9_]*|[0-9]{1,9}(?:\.[0-9]+)?)"
_FORMULA = re.compile(rf"(?<!\$)\{{({_OPERAND}(?: [-+*] {_OPERAND})+)\}}")
_NAME = re.compile(r"[a-z][a-z0-9_]{0,39}")
_RESERVED = (*BUILT_IN, "problems")  # the second is a method of `SystemSettings`
_NUMBERS = ("ports", "port", "stores", "snapshot_writes", "count", "quorum", "replicas_required")
"""The keys that take integers. If a value comes from a setting, the file has it as a string, which is converted."""
_FLAGS = ("holds_lock", "failsafe")
"""The keys that take booleans, which are converted from strings in the same way."""
_DEPTH_MAX = 8
"""The maximum nesting depth that is searched for placeholders. No valid key is nested deeper."""
_SIMILAR = 0.75
"""How similar an unknown name must be to a placeholder to count as a typo, as a `difflib` ratio."""


def fill(text: str, values: Mapping[str, str], quote: Callable[[str], str] = str) -> str:
    """Replaces each placeholder that is in `values` with its value, passed through `quote`.

    Others are left unchanged.
    """
    return _PLACEHOLDER.sub(lambda match: quote(values[match[1]]) if match[1] in values else match[0], text)


def uses_names(file: object) -> bool:
    """Returns True if any string in a parsed file contains the placeholder `{dns_name}`."""
    return "{dns_name}" in repr(file)


def defaults(table: Any, problems: list[Problem]) -> dict[str, Value]:
    """Returns the valid entries of a `[settings]` table, and appends a problem to `problems` for each invalid entry."""
    if not isinstance(table, dict):
        problems.append(Problem("", "settings", f"must be a table, not {toml.describe_value(table)}"))
        return {}
    valid, hints = {}, {}
    for name, value in table.items():
        if problem := _setting_problem(name, value):
            problems.append(Problem("settings", name, problem))
        else:
            valid[name] = value
            hints[name] = float if name.endswith("_s") else type(value)
    return toml.decode_fields(valid, hints, problems, "settings")


def _setting_problem(name: str, value: Any) -> str | None:
    """Returns what is wrong with the name or the default value of a setting, or None if both are valid."""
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
    return None


def with_settings(
    document: Document, changes: Mapping[str, Value] | None = None, problems: list[Problem] | None = None
) -> Document:
    """Returns a copy of the document with the settings' placeholders, formulas and conditional values resolved.

    `changes` override the defaults, and are also stored in `[settings]`. An invalid setting or condition is left out,
    and is appended to `problems`.
    """
    settings = {**defaults(document.get("settings", {}), [] if problems is None else problems), **(changes or {})}
    values = {name: _as_text(value) for name, value in settings.items()}

    def filled(key: str, value: Any, depth: int) -> Any:
        """Returns a value with the settings filled in, recursively.

        `key` decides if a string becomes an int or a bool.
        """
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
        """Returns the table named `at` with its conditional values resolved and the settings filled in."""
        chosen = {key: _resolve_conditional(at, key, value, settings, problems) for key, value in written.items()}
        return {key: filled(key, value, depth) for key, value in chosen.items() if value is not None}

    return table("", document, 0) | {"settings": settings}


def _resolve_conditional(
    at: str, key: str, value: Any, settings: Mapping[str, Value], problems: list[Problem] | None
) -> Any:
    """Resolves a conditional value `{ when, then, else }` to the branch that applies. Returns other values unchanged.

    Returns None if the key should be left out: the condition is false and there is no `else`, or it is invalid. An
    invalid condition is appended to `problems`, under the table `at` and `key`.
    """
    while isinstance(value, dict) and {"when", "then"} <= value.keys() <= {"when", "then", "else"}:
        from onethrone.plugins.system_files import patterns  # RE2 is slow to import

        try:
            value = value.get("then" if patterns.condition_holds(str(value["when"]), settings) else "else")
        except ValueError as error:
            if problems is not None:
                problems.append(Problem(at, key, f"when: {error}"))
            return None
    return value


def _evaluate(formula: str, settings: Mapping[str, Value]) -> str | None:
    """Evaluates a formula such as `3 * election_s + 5`, and returns the result as text.

    Returns None if the formula has no names, or if any name is not a numeric setting.
    """
    terms = [term.split(" * ") for term in formula.replace(" - ", " + -1 * ").split(" + ")]
    names = [factor for term in terms for factor in term if factor[0].isalpha()]
    if not names or any(type(settings.get(name)) not in (int, float) for name in names):
        return None
    total = sum(math.prod(float(str(settings.get(factor, factor))) for factor in term) for term in terms)
    return _as_text(round(total, 6))


def _as_text(value: Value) -> str:
    """Formats a setting's value for a placeholder: booleans in lowercase, and whole floats without ".0"."""
    if isinstance(value, bool):
        return str(value).lower()
    return str(value).removesuffix(".0") if isinstance(value, float) else str(value)


def misspelled(document: Document, settings: Collection[str]) -> Iterator[Problem]:
    """Yields a warning for each unknown name in braces that resembles a placeholder, or is in a `start` command.

    These are not errors, because awk, jq and Python use the same notation. `settings` has the names of the file's
    settings.
    """
    services = [*document["services"], "servers"] if isinstance(document.get("services"), dict) else ()
    for path, text in _strings_in(document, ()):
        known = [*settings, *services, *BUILT_IN]
        if path[0] == "membership":
            known.extend(OF_MEMBER)
        if path[0] == "as_store":
            known.extend(OF_STORE)
        known += ["client_port", "listen_address"]  # not in BUILT_IN, because some files have settings of these names
        if path == ("url",):
            known += ["servers", "server"]
        if path == ("clients", "append"):
            known.append("key")
        for name in dict.fromkeys(match[1] for match in _PLACEHOLDER.finditer(text) if match[1] not in known):
            close = difflib.get_close_matches(name, known, n=1, cutoff=_SIMILAR)
            if close or name == "version" or path in (("start",), ("membership", "start")):
                hint = f"did you mean {{{close[0]}}}?" if close else "is it missing from [settings]?"
                message = (
                    f"{{{name}}} is not a known placeholder, so it is left unchanged ({hint} If you mean it "
                    f"literally, write {{ {name} }})"
                )
                yield Problem(".".join(path[:-1]), path[-1], message)


def _strings_in(value: Any, path: toml.KeyPath, depth: int = 0) -> Iterator[tuple[toml.KeyPath, str]]:
    """Yields each string in a nested TOML value, with the path of keys that leads to it."""
    if isinstance(value, str):
        yield path, value
    elif isinstance(value, dict) and depth < _DEPTH_MAX:
        for key, item in value.items():
            yield from _strings_in(item, (*path, key), depth + 1)
    elif isinstance(value, list) and depth < _DEPTH_MAX:
        for item in value:
            yield from _strings_in(item, path, depth + 1)
