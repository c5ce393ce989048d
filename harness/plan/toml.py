"""Plans as TOML: a document becomes a table (a msgspec Struct), and a table becomes a document again.

The rules:

1.  Every mistake is reported at once, one a line, each with its file, line, table and key, in our own words.  A key
    that cannot be read keeps its default, so that the rest can be checked too.
2.  A key that ends in `_s` takes seconds, or a length of time such as "10m" (`harness.common.durations`).
3.  A table with the fields `system` and `system_settings` names a system under test.  In TOML that is a key,
    `system = "NAME"`, or a table `[system.NAME]` with the settings of the plug-in.  NAME is in the notation of
    `harness.systems.notation`.  Settings may stand in `[ensemble]`, too: that was their place in version 0.1.

Example: `decode({"lab": "five"}, HostsPlan, problems, "hosts")` gives `HostsPlan()`, and `problems` holds
"[hosts] lab: needs a whole number, not the text 'five'".
"""

from __future__ import annotations

import difflib
import os
import re
import tomllib
from collections.abc import Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any, Literal, TypeVar, get_args, get_origin, get_type_hints

import msgspec
import tomli_w

from onethrone.harness import UsageError
from onethrone.harness.common import durations, files
from onethrone.harness.common.problems import Problem, line_of
from onethrone.harness.systems import notation, registry

Table = TypeVar("Table", bound=msgspec.Struct)

SYSTEM, SETTINGS, ENSEMBLE = "system", "system_settings", "ensemble"
LISTED_MAX = 24
"""Maximum number of known words that an error lists."""
DOTS_MAX = 1000
"""Maximum number of dots in a line of a plan: to read a key takes a time that rises with the square of its parts."""
SHOWN_MAX = 40
"""Maximum number of characters of a wrong value that an error repeats."""


def read(path: Path, remedy: str = "", *, what: str = "plan") -> dict[str, Any]:
    """The document in a file; `remedy` says what to do where there is none, `what` what it is.

    Raises UsageError.
    """
    try:
        text = files.read(path, files.PLAN_BYTES_MAX).decode()
        for number, line in enumerate(text.split("\n"), 1):
            if line.count(".") > DOTS_MAX:
                raise UsageError(f"{path}: cannot be read as a {what}: line {number} has more than {DOTS_MAX} dots")
        return with_files(tomllib.loads(text), path.parent)
    except FileNotFoundError:
        raise UsageError(f"{path}: there is no such {what}", remedy=remedy) from None
    except OSError as error:
        raise UsageError(f"{path}: cannot be read as a {what}: {error.strerror}") from None
    except UnicodeDecodeError:
        raise UsageError(f"{path}: cannot be read as a {what}: it is not text in UTF-8") from None
    except tomllib.TOMLDecodeError as error:
        place = re.search(r"\(at (.*)\)$", str(error))
        twice = str(error).startswith(("Cannot overwrite", "Cannot declare"))
        wrong = "the same key or table stands there twice" if twice else "it is not TOML"
        raise UsageError(f"{path}: cannot be read as a {what}: {wrong}{f', at {place[1]}' if place else ''}") from None
    except RecursionError:
        raise UsageError(f"{path}: cannot be read as a {what}: its brackets are nested too deep") from None
    except ValueError:  # a number of thousands of digits, a date that no calendar has
        raise UsageError(f"{path}: cannot be read as a {what}: a number or a date in it is out of range") from None


def with_files(document: dict[str, Any], folder: Path) -> dict[str, Any]:
    """The document, with the absolute paths of files that describe its systems; they are relative to `folder`."""
    settings = document.get("settings")
    for table in (document, *(settings if isinstance(settings, list) else ())):
        if isinstance(table, dict) and isinstance(table.get(SYSTEM), str) and _is_file(table[SYSTEM], folder):
            table[SYSTEM] = registry.absolute(table[SYSTEM], folder)
    return document


def _is_file(system: str, folder: Path) -> bool:
    return notation.is_file(system) or (system.endswith(notation.FILE) and os.path.isfile(folder / system))


def refuse(path: Path | str, problems: Sequence[Problem]) -> None:
    """Raises UsageError with the problems of a file (or of a command; "" names none), if there are any.

    Each has a line of its own, in the order of the file.
    """
    if problems:
        text = _text(path) if isinstance(path, Path) else ""
        lines = {problem: line_of(text, problem.place) for problem in problems}
        order = sorted(lines, key=lambda problem: lines[problem] or len(text))
        raise UsageError("\n".join(f"{_where(path, lines[problem])}{problem}" for problem in order))


def _text(path: Path) -> str:
    """The text of a plan's file; empty where it cannot be read (any more)."""
    try:
        return files.read(path, files.PLAN_BYTES_MAX).decode(errors="replace")
    except OSError:
        return ""


def _where(path: Path | str, line: int | None) -> str:
    return f"{path}{f':{line}' if line else ''}: " if path else ""


@lru_cache(maxsize=256)
def hints_of(kind: type, *, ranges: bool = False) -> Mapping[str, Any]:
    """The type of each key of a table.  Python compiles the annotations again at every call."""
    return get_type_hints(kind, include_extras=ranges)


def decode(
    document: dict[str, Any], kind: type[Table], problems: list[Problem], at: str = "", *, as_data: bool = False
) -> Table:
    """A table of a document as `kind`.  `problems` says of each key what is wrong; such a key has its default.

    `at` is the name of the table.  A key whose type is a table, or a list of them, is decoded in the same way.
    `as_data`: a system that is not installed is neither imported nor read; it keeps its name, and loses its settings.
    """
    hints = dict(hints_of(kind))
    if SETTINGS in hints:
        parts = _with_system(document, hints, problems, at, as_data)
    else:
        parts = _parts(document, hints, problems, at, as_data)
    return kind(**parts)


def _parts(
    document: dict[str, Any], hints: Mapping[str, Any], problems: list[Problem], at: str, as_data: bool = False
) -> dict[str, Any]:
    parts: dict[str, Any] = {}
    for key, value in document.items():
        if key not in hints:
            problems.append(Problem(at, key, f"there is no such key{_belongs(key, hints) or did_you_mean(key, hints)}"))
            continue
        hint = hints[key]
        within = f"{at}.{key}" if at else key
        members = get_args(hint)
        if _is_table(hint) and isinstance(value, dict):
            parts[key] = decode(value, hint, problems, within, as_data=as_data)
        elif members and _is_table(members[0]) and isinstance(value, list) and all(isinstance(v, dict) for v in value):
            tables = (decode(v, members[0], problems, f"{within} {n}", as_data=as_data) for n, v in enumerate(value, 1))
            parts[key] = tuple(tables)
        else:
            try:
                parts[key] = _value(key, value, hint)
            except ValueError as error:
                problems.append(Problem(at, key, str(error)))
    return parts


def _value(key: str, value: Any, hint: Any) -> Any:
    """The value of a key.  Raises ValueError."""
    if key.endswith("_s") and isinstance(value, str):
        length = durations.seconds(value)
        if length is None:
            raise ValueError(f"needs seconds, or a length of time as in {durations.EXAMPLES}, not {value!r}")
        return length
    if _is_huge(value):
        raise ValueError("a number of over 100 digits is out of range")
    try:
        return msgspec.convert(value, hint)
    except (msgspec.ValidationError, UnicodeEncodeError):
        raise ValueError(f"needs {_needed(without_none(hint))}, not {_given(value)}") from None


def _is_huge(value: Any) -> bool:
    """Whether it holds a whole number so large that arithmetic with floats may fail before its range is checked."""
    if isinstance(value, dict | list):
        return any(map(_is_huge, value.values() if isinstance(value, dict) else value))
    return isinstance(value, int) and abs(value) >= 10**100


def _with_system(
    document: dict[str, Any], hints: dict[str, Any], problems: list[Problem], at: str, as_data: bool
) -> dict[str, Any]:
    """The parts of a table that names a system: `system`, its settings, and the rest."""
    del hints[SETTINGS], hints[SYSTEM]
    rest = {key: value for key, value in document.items() if key not in (SYSTEM, ENSEMBLE)}
    parts = _parts(rest, hints | {SYSTEM: str}, problems, at)
    prefix = f"{at}." if at else ""
    name, table = _named(document.get(SYSTEM, registry.DEFAULT), at, problems)
    settings: type[msgspec.Struct] | None = None
    try:
        if name:
            name, table = _expand(name, table, parts, hints)
        if as_data and name and name not in registry.names():
            parts[SYSTEM] = name
        elif name:
            settings = registry.load(name).Settings
    except UsageError as error:
        problems.append(Problem(at, SYSTEM, str(error)))
    of_settings = hints_of(settings) if settings is not None else {}
    of_ensemble = hints_of(hints[ENSEMBLE])
    ensemble = document.get(ENSEMBLE, {})
    if not isinstance(ensemble, dict):
        problems.append(Problem(at, ENSEMBLE, f"needs a table, not {_given(ensemble)}"))
        ensemble = {}
    if name and settings is None:  # which keys there are is not known
        ensemble = {key: value for key, value in ensemble.items() if key in of_ensemble}
        table = {}
    mixed = _parts(ensemble, {**of_settings, **of_ensemble}, problems, f"{prefix}{ENSEMBLE}")
    own = _parts(table, of_settings, problems, f"{prefix}{SYSTEM}.{name}")
    twice = [key for key in own if key in mixed]
    problems += [
        Problem(prefix + ENSEMBLE, key, f"stands in [{prefix}{SYSTEM}.{name}], too; leave it out") for key in twice
    ]
    own |= {key: value for key, value in mixed.items() if key not in of_ensemble}
    if settings is not None:
        parts[SYSTEM] = name
    parts[ENSEMBLE] = hints[ENSEMBLE](**{key: value for key, value in mixed.items() if key in of_ensemble})
    if settings is not None:
        made = settings(**own)
        parts[SETTINGS] = None if made == settings() else made
    return parts


def _expand(
    text: str, table: dict[str, Any], parts: dict[str, Any], hints: Mapping[str, Any]
) -> tuple[str, dict[str, Any]]:
    """The name of the system that `text` names, and `table` with its release and settings.  Raises UsageError.

    The systems of single hosts go into `parts`: a campaign's setting has the key `systems`, a run has it in `hosts`.
    """
    default, by_host = notation.parse_ensemble(text)
    name, version, settings = default or notation.SystemSpec(registry.DEFAULT)
    if version and name in registry.names():
        registry.with_version(None, name, version)
    inline = notation.settings_table(settings) | ({"version": version} if version else {})
    if twice := sorted(inline.keys() & table.keys()):
        raise UsageError(f"{twice[0]} is given twice, in {text!r} and in its table; leave one out")
    if by_host and "systems" in hints:
        parts["systems"] = by_host | parts.get("systems", {})
    elif by_host:
        hosts = parts.get("hosts", hints["hosts"]())
        parts["hosts"] = msgspec.structs.replace(hosts, systems=by_host | hosts.systems)
    return name, table | inline


def _named(value: Any, at: str, problems: list[Problem]) -> tuple[str, dict[str, Any]]:
    """The name of the system, and the table of its settings; "" where it is not named."""
    if isinstance(value, str):
        return value, {}
    if isinstance(value, dict) and len(value) == 1:
        ((name, table),) = value.items()
        if isinstance(table, dict):
            return name, table
    example = f'{SYSTEM} = "{registry.DEFAULT}" or [{SYSTEM}.{registry.DEFAULT}]'
    problems.append(Problem(at, SYSTEM, f"name one system, as in {example}"))
    return "", {}


def _belongs(key: str, hints: Mapping[str, Any]) -> str:
    """Into which of the tables a key belongs that was given beside them, as the end of a sentence; empty: into none."""
    tables = [name for name, hint in hints.items() if _is_table(hint) and key in hint.__struct_fields__]
    return f"; it belongs into {' or '.join(f'{name} = {{ {key} = ... }}' for name in tables)}" if tables else ""


def without_none(hint: Any) -> Any:
    """The type of an optional key when it is given: `int` for `int | None`."""
    members = get_args(hint)
    return members[0] if members[1:] == (type(None),) else hint


def _is_table(hint: Any) -> bool:
    return isinstance(hint, type) and issubclass(hint, msgspec.Struct)


# ---- words for what a key needs, and what it was given ---------------------------------------------------------------

_ONE = {int: "a whole number", float: "a number", str: "a text", bool: "true or false"}
_MANY = {int: "whole numbers", float: "numbers", str: "texts", bool: "values true or false"}


def _needed(hint: Any) -> str:
    if get_origin(hint) is tuple:
        return f"a list of {_several(get_args(hint)[0])}"
    if get_origin(hint) is dict:
        return f"a table of {_several(get_args(hint)[1])}"
    if get_origin(hint) is Literal:
        return " or ".join(map(repr, get_args(hint)))
    return "a table" if _is_table(hint) else _ONE.get(hint, f"a value of the type {_type_name(hint)}")


def _several(hint: Any) -> str:
    if get_origin(hint) is tuple:
        return f"lists of {_several(get_args(hint)[0])}"
    if get_origin(hint) is Literal:
        return f"the texts {_needed(hint)}"
    return "tables" if _is_table(hint) else _MANY.get(hint, f"values of the type {_type_name(hint)}")


def _type_name(hint: Any) -> str:
    """A type that only a plug-in's settings have, such as `int | str`."""
    return hint.__name__ if isinstance(hint, type) else str(hint).replace("typing.", "")


def _given(value: Any) -> str:
    shown = repr(value) if len(repr(value)) <= SHOWN_MAX else f"{repr(value)[:SHOWN_MAX]}..."
    if isinstance(value, str):
        return f"the text {shown}"
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, dict):
        pairs = ", ".join(f"{key} = {part!r}" for key, part in value.items())
        return f"{{{pairs}}}" if 0 < len(pairs) <= SHOWN_MAX else "a table"
    return f"the list {shown}" if isinstance(value, list) else shown


def did_you_mean(key: str, known: Any) -> str:
    """The nearest of the known words, or the first of them, as the end of a sentence that refuses `key`."""
    close = difflib.get_close_matches(key, list(known), n=1)
    more = f", and {len(known) - LISTED_MAX} more" if len(known) > LISTED_MAX else ""
    return f" (did you mean {close[0]}?)" if close else f" (there are: {', '.join(list(known)[:LISTED_MAX])}{more})"


# ---- and back --------------------------------------------------------------------------------------------------------


def to_toml(table: msgspec.Struct) -> str:
    """The table as a document, with every key of it and of the system's settings that has a value."""
    return tomli_w.dumps(_document(table))


def _document(table: msgspec.Struct) -> dict[str, Any]:
    fields = {field: getattr(table, field) for field in table.__struct_fields__ if field != SETTINGS}
    document = {field: _plain(value) for field, value in fields.items() if value is not None}
    if hasattr(table, SETTINGS):
        name = document[SYSTEM]
        settings = getattr(table, SETTINGS)
        values = _document(registry.load(name).Settings() if settings is None else settings)
        document[SYSTEM] = {name: values} if values else name
    return document


def _plain(value: Any) -> Any:
    if isinstance(value, msgspec.Struct):
        return _document(value)
    if isinstance(value, tuple | list):
        return [_plain(part) for part in value]
    return {key: _plain(part) for key, part in value.items()} if isinstance(value, dict) else value
