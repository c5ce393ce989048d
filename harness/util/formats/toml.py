"""Decodes TOML files that people write into msgspec Structs, with errors that they can act on.

The rules:

1.  All mistakes are reported at once, one per line, each with its file, line, table and key.  A key that cannot be
    decoded keeps its default, so that the rest can be checked too.
2.  A key that ends in `_s` takes seconds, or a duration such as "10m" (`harness.util.formats.durations`).
3.  `with_canonical_keys` accepts "term" for "epoch" (`checker.text.synonyms`).  Giving both names of a key is an error.

Example: `decode({"names": "n1"}, HostsPlan, problems, "hosts")` returns `HostsPlan()`, and `problems` holds
"[hosts] names: must be a list of strings, not the string 'n1'".
"""

from __future__ import annotations

import difflib
import os
import re
import tomllib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, get_args, get_origin, get_type_hints

import msgspec

from onethrone import _user_text
from onethrone._migrations import chain, plans
from onethrone.checker.text import synonyms
from onethrone.harness import Message, Text, UsageError, joined
from onethrone.harness.util.filesystem import files, provenance
from onethrone.harness.util.formats import durations
from onethrone.harness.util.process.embedding import notify

Document = dict[str, Any]
"""A table as tomllib returns it."""
KeyPath = tuple[str, ...]
"""The names of the tables, outermost first, and then the key."""

LISTED_MAX = 24
"""Maximum number of alternatives that an error lists."""
DOTS_MAX = 1000
"""Maximum number of dots in a line: the time to parse a dotted key grows with the square of its parts."""
SHOWN_MAX = 40
"""Maximum number of characters of a wrong value that an error repeats."""
_HUGE = 10**100
"""Larger numbers are refused while reading. They could overflow float arithmetic before their range is checked."""


class Problem(NamedTuple):
    """A mistake in a TOML file. An empty `table` means the top level, and an empty `key` means the whole table."""

    table: str
    key: str
    message: Text
    within: str = ""
    """The element of an array of tables that has this problem, such as "targets 2"."""

    @property
    def key_path(self) -> KeyPath:
        """The names of the tables, outermost first, and then the key."""
        return tuple(name for name in (self.within, *self.table.split("."), self.key) if name)

    @property
    def text(self) -> Message:
        """The problem as it is shown to the user: "[table] key: message"."""
        tables = [f"[{table}]" for table in (self.within, self.table) if table]
        colon = "" if str(self.message).startswith("is missing") else ":"  # the key is the subject of that message
        return joined(" ", [*tables, self.key and f"{self.key}{colon}", self.message])

    def __str__(self) -> str:
        return str(self.text)


def read(path: Path, remedy: str = "", *, noun: str = "plan", file_format: str = "") -> Document:
    """Parses a file. If Onethrone saved it, or it is a run's copy of a user's file, also migrates it.

    Args:
        path: The file.
        remedy: What to do if the file is missing.
        noun: What errors call the file.
        file_format: Which migrations apply (`onethrone._migrations.chain`). Default: those of the `noun`.

    Raises:
        UsageError: The file cannot be read or parsed, or a newer release saved it.
    """
    document, file_format = parse(path, remedy, noun=noun), file_format or noun
    if file_format in chain.COPIED_FORMATS and provenance.in_run(path):
        chain.COPIED_FORMATS[file_format](document)
    elif file_format in ("plan", "campaign plan") and _is_saved_plan(document, path):
        with files.reporting_format(path):
            chain.migrate(document, file_format)
        return chain.stamped(document, file_format)
    return document


def _is_saved_plan(plan: Document, path: Path) -> bool:
    """Returns True if Onethrone wrote the plan. Before 0.8, it left no version in it to say so."""
    return chain.KEY in plan or plans.has_every_key(plan) or provenance.in_run(path)


def parse(path: Path, remedy: str = "", *, noun: str = "plan") -> Document:
    """Like `read`, but returns the file as it is."""
    try:
        text = files.read_text(path)
        long_lines = [number for number, line in enumerate(text.split("\n"), 1) if line.count(".") > DOTS_MAX]
        if not long_lines:
            return tomllib.loads(text)
        reason = f"line {long_lines[0]} has more than {DOTS_MAX} dots"
    except FileNotFoundError:
        if os.path.isfile(f"{path}.txt"):  # Notepad adds this, and Windows hides it
            remedy = f"There is a file {path.name}.txt. Remove the .txt from its name."
        raise UsageError(f"{path}: there is no such {noun}", remedy=remedy) from None
    except OSError as error:
        reason = str(error.strerror)
    except tomllib.TOMLDecodeError as error:
        reason = _describe_syntax_error(text, error)
    except RecursionError:
        reason = "its brackets are nested too deeply"
    except ValueError:  # a number with thousands of digits, or a date that no calendar has
        reason = "a number or a date in it is out of range"
    raise UsageError(f"{path}: cannot be read as a {noun}: {reason}")


def _describe_syntax_error(text: str, error: tomllib.TOMLDecodeError) -> str:
    """Says where the text is invalid, and why, if the cause is a common one."""
    position = "at end of document" if error.pos >= len(text) else f"at line {error.lineno}, column {error.colno}"
    if error.msg.startswith(("Cannot overwrite", "Cannot declare")):
        return f"the same key or table appears twice {position}"
    line = error.lineno
    if error.msg == 'Expected "\'"':  # tomllib searches the whole rest of the file for the closing quote
        line = text.count("\n", 0, text.rindex("'")) + 1
        position = f"at line {line}"
    if hint := _user_text.syntax_hint(text, line):
        return f"invalid TOML {position}{hint}"
    if bare := re.fullmatch(r"\s*([\w.-]{1,50}) *= *([\w@.:-]{1,50})\s*", text.split("\n")[line - 1]):
        return f'invalid TOML {position}; strings need quotes: {bare[1]} = "{bare[2]}"'
    return f"invalid TOML {position}"


def raise_problems(path: Path | str, problems: Sequence[Problem]) -> None:
    """Raises UsageError if there are any problems, with one per line, in the order of the file.

    A `Path` is read to find line numbers. A string only labels the messages, and may be empty.
    """
    if problems:
        raise UsageError(joined("\n", _located(path, problems)))


def warn(path: Path, problems: Sequence[Problem]) -> None:
    """Prints each problem on standard error, but only once, even if the file is read again."""
    if not problems:
        return
    for line in _located(path, problems):
        _warn_once(str(line))


def _located(path: Path | str, problems: Sequence[Problem]) -> list[Message]:
    """Returns a message for each distinct problem, starting with its file and line, and sorted by line."""
    text = _text(path) if isinstance(path, Path) else ""
    by_key = _lines_by_key(text)  # only once, because a long file can have a problem on every line
    lines = {problem: _nearest_line(by_key, problem.key_path) for problem in problems}
    order = sorted(lines, key=lambda problem: lines[problem] or len(text))
    return [Message(_location(path, lines[problem]), problem.text) for problem in order]


def _text(path: Path) -> str:
    """Returns the text of a file, or "" if it cannot be read."""
    try:
        return files.read_text(path)
    except OSError:
        return ""


def _location(path: Path | str, line: int | None) -> str:
    """Returns the prefix "path:line: " for a message. It is "path: " without a line, and empty without a path."""
    if not path:
        return ""
    return f"{path}:{line}: " if line else f"{path}: "


# ---- decoding --------------------------------------------------------------------------------------------------------

TableDecoder = Callable[[Document, Any, list[Problem], str], Any]
"""A function like `decode`."""


@lru_cache(maxsize=256)
def hints_of(kind: type[msgspec.Struct], *, ranges: bool = False) -> Mapping[str, Any]:
    """Maps each field of a Struct to its type. With `ranges`, the types keep their `Annotated` limits.

    The result is cached, because Python compiles the annotations at every call.
    """
    hints = get_type_hints(kind, include_extras=ranges)
    return {key: hints[key] for key in kind.__struct_fields__}


def string_keys(kind: type[msgspec.Struct]) -> list[str]:
    """Returns the names of the Struct's fields whose type is `str`."""
    return [key for key, hint in hints_of(kind).items() if hint is str]


def decode[Table: msgspec.Struct](
    document: Document, kind: type[Table], problems: list[Problem], at: str = ""
) -> Table:
    """Decodes a TOML table, including nested tables, as the Struct `kind`.

    Each invalid key is appended to `problems` and keeps its default. `at` is the table's dotted name, for messages.
    """
    return kind(**decode_fields(document, hints_of(kind), problems, at))


def decode_fields(
    document: Document,
    hints: Mapping[str, Any],
    problems: list[Problem],
    at: str,
    decode_table: TableDecoder = decode,
) -> dict[str, Any]:
    """Converts each value of a TOML table to its type in `hints`, and returns the valid values by key.

    Unknown and invalid keys are appended to `problems`. `at` is the table's dotted name, and `decode_table` decodes
    nested tables.
    """
    fields: dict[str, Any] = {}
    for key, value in document.items():
        hint, name = hints.get(key), f"{at}.{key}" if at else key
        if key not in hints:
            problems.append(Problem(at, key, _unknown_key(key, hints)))
        elif _is_table(without_none(hint)) and isinstance(value, dict):
            fields[key] = decode_table(value, without_none(hint), problems, name)
        elif (element := _array_element(hint, value)) is not None:
            fields[key] = tuple(decode_table(item, element, problems, f"{name} {n}") for n, item in enumerate(value, 1))
        else:
            try:
                fields[key] = _convert(key, value, hint)
            except ValueError as error:
                problems.append(Problem(at, key, str(error)))
    return fields


def with_canonical_keys(document: Document, kind: type[msgspec.Struct]) -> Document:
    """Returns a copy of the document with the keys of `kind` in place of synonyms, such as "epoch" for "term"."""
    hints, canonical = hints_of(kind), {}
    for given, value in document.items():
        key = synonyms.resolve(given, hints)
        if key in document or key not in hints:
            key = given
        hint = without_none(hints.get(key))
        if _is_table(hint) and isinstance(value, dict):
            canonical[key] = with_canonical_keys(value, hint)
        elif (element := _array_element(hint, value)) is not None:
            canonical[key] = [with_canonical_keys(item, element) for item in value]  # type: ignore[assignment]
        else:
            canonical[key] = value
    return canonical


@lru_cache(maxsize=256)
def _warn_once(line: str) -> None:
    """Prints a warning, unless the same line was printed before."""
    notify(line)


def _convert(key: str, value: Any, hint: Any) -> Any:
    """Converts a key's value to the type `hint`, parsing a duration if the key ends in `_s`. Raises ValueError."""
    if key.endswith("_s") and isinstance(value, str) and get_origin(hint) is not dict:
        seconds = durations.seconds(value)
        if seconds is None:
            raise ValueError(f"must be a number of seconds or a duration such as {durations.EXAMPLES}, not {value!r}")
        return _convert(key, seconds, float)
    if isinstance(value, float) and not abs(value) < _HUGE:  # also true for NaN
        raise ValueError(f"must be a finite number of at most 100 digits, not {value:g}")
    if _is_huge(value):
        raise ValueError("a number of over 100 digits is out of range")
    try:
        return msgspec.convert(value, hint)
    except msgspec.ValidationError, UnicodeEncodeError:
        raise ValueError(_describe_mismatch(value, without_none(hint))) from None


def _is_huge(value: Any) -> bool:
    """Returns True if the value contains an integer of over 100 digits."""
    pending = [value]  # a file can nest values more deeply than Python can recurse
    while pending:
        item = pending.pop()
        if isinstance(item, dict | list):
            pending.extend(item.values() if isinstance(item, dict) else item)
        elif isinstance(item, int) and abs(item) >= _HUGE:
            return True
    return False


def without_none(hint: Any) -> Any:
    """Returns `T` for the type `T | None`, and any other type unchanged."""
    members = get_args(hint)
    return members[0] if members[1:] == (type(None),) else hint


def _is_table(hint: Any) -> bool:
    """Returns True if the type is a msgspec Struct, which is written as a table in TOML."""
    return isinstance(hint, type) and issubclass(hint, msgspec.Struct)


def _array_element(hint: Any, value: Any) -> type[msgspec.Struct] | None:
    """Returns the elements' Struct type if both `hint` and `value` are arrays of tables, and otherwise None."""
    hint = without_none(hint)
    element = next(iter(get_args(hint)), None)
    is_array = isinstance(value, list) and all(isinstance(item, dict) for item in value)
    return element if is_array and get_origin(hint) is tuple and _is_table(element) else None


# ---- ranges ----------------------------------------------------------------------------------------------------------


def out_of_range(table: msgspec.Struct, at: str = "") -> list[Problem]:
    """Returns a problem for each number in the table, or a nested table, that is outside its `msgspec.Meta` range."""
    problems = []
    for key, hint in hints_of(type(table), ranges=True).items():
        value = getattr(table, key)
        if isinstance(value, msgspec.Struct) and hint is type(value):
            problems += out_of_range(value, f"{at}.{key}" if at else key)
        elif value is not None:
            problems += [Problem(at, key, message) for message in _range_errors(value, without_none(hint))]
    return problems


def _range_errors(value: Any, hint: Any) -> Iterator[str]:
    """Yields a message for each number in `value` (also in a tuple or dict) that is outside the range in `hint`."""
    if get_origin(hint) is Annotated:
        ranges = [part for part in get_args(hint)[1:] if isinstance(part, msgspec.Meta)]
        yield from (f"must be {_describe_range(meta)}, not {value:g}" for meta in ranges if not _within(value, meta))
    elif isinstance(value, tuple) and get_origin(hint) is tuple:
        for part in value:
            yield from _range_errors(part, get_args(hint)[0])
    elif isinstance(value, dict) and get_origin(hint) is dict:
        for part in value.values():
            yield from _range_errors(part, get_args(hint)[1])


def _within(value: float, meta: msgspec.Meta) -> bool:
    """Returns True if the value is within the limits of `meta`. NaN fails every limit."""
    return (
        (meta.gt is None or value > meta.gt)
        and (meta.ge is None or value >= meta.ge)
        and (meta.le is None or value <= meta.le)
    )


def _describe_range(meta: msgspec.Meta) -> str:
    """Describes the allowed range in words, such as "from 1 to 99"."""
    if meta.gt is not None:
        return f"greater than {meta.gt} and at most {meta.le:.0f}"
    return f"from {meta.ge} to {meta.le:.0f}" if meta.le is not None else f"{meta.ge} or more"


# ---- error messages --------------------------------------------------------------------------------------------------

_SINGULAR = {int: "a whole number", float: "a number", str: "a string", bool: "true or false"}
_PLURAL = {int: "whole numbers", float: "numbers", str: "strings", bool: "booleans"}


def _unknown_key(key: str, hints: Mapping[str, Any]) -> str:
    """Returns the error message for a key that is not in `hints`, with a suggestion of what was meant."""
    if (synonym := synonyms.resolve(key, hints)) != key:
        return f"this is another name for {synonym}, which is also set; remove one"
    tables = [name for name, hint in hints.items() if _is_table(hint) and key in hint.__struct_fields__]
    if tables:
        return f"unknown key; it belongs in {' or '.join(f'{name} = {{ {key} = ... }}' for name in tables)}"
    return f"unknown key{did_you_mean(key, hints)}"


def _describe_mismatch(value: Any, hint: Any) -> str:
    """Says why a value does not have the type `hint`. For a list of choices, it names the first wrong item."""
    if isinstance(value, list) and get_origin(hint) is tuple and get_origin(choices := get_args(hint)[0]) is Literal:
        for item in value:
            if item not in get_args(choices):
                return f"each item must be {_describe_type(choices)}, not {describe_value(item)}"
    return f"must be {_describe_type(hint)}, not {describe_value(value)}"


def _describe_type(hint: Any) -> str:
    """Describes a type for an error message, such as "a list of strings"."""
    if get_origin(hint) is tuple:
        return f"a list of {_describe_elements(get_args(hint)[0])}"
    if get_origin(hint) is dict:
        return "a table" if get_args(hint)[1] is Any else f"a table of {_describe_elements(get_args(hint)[1])}"
    if get_origin(hint) is Literal:
        return " or ".join(map(repr, get_args(hint)))
    return "a table" if _is_table(hint) else _SINGULAR.get(hint, f"a value of the type {_type_name(hint)}")


def _describe_elements(hint: Any) -> str:
    """Describes the type of a list's elements in the plural, such as "whole numbers"."""
    if get_origin(hint) is tuple:
        return f"lists of {_describe_elements(get_args(hint)[0])}"
    if get_origin(hint) is Literal:
        return f"strings (each one {_describe_type(hint)})"
    return "tables" if _is_table(hint) else _PLURAL.get(hint, f"values of the type {_type_name(hint)}")


def _type_name(hint: Any) -> str:
    """Returns the Python name of a type for which we have no description, such as a plug-in's `int | str`."""
    return hint.__name__ if isinstance(hint, type) else str(hint).replace("typing.", "")


def describe_value(value: Any) -> str:
    """Describes a value for an error message, such as "the string 'five'". Long values are truncated."""
    try:
        text = repr(value)
    except RecursionError:
        return "a deeply nested value"
    shown = text if len(text) <= SHOWN_MAX else f"{text[:SHOWN_MAX]}..."
    if isinstance(value, str):
        return f"the string {shown}"
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, dict):
        pairs = ", ".join(f"{key} = {part!r}" for key, part in value.items())
        return f"{{{pairs}}}" if 0 < len(pairs) <= SHOWN_MAX else "a table"
    return f"the list {shown}" if isinstance(value, list) else shown


def did_you_mean(word: str, choices: Collection[str]) -> str:
    """Returns a hint to append to an error about the unknown `word`: the closest choice, or a list of choices."""
    if not choices:
        return " (none are available)"
    close = difflib.get_close_matches(word, list(choices), n=1)
    more = f", and {len(choices) - LISTED_MAX} more" if len(choices) > LISTED_MAX else ""
    return f" (did you mean {close[0]}?)" if close else f" (choose from: {', '.join(list(choices)[:LISTED_MAX])}{more})"


# ---- line numbers, which tomllib does not report ---------------------------------------------------------------------

_HEADER = re.compile(r"\s*(\[\[|\[)\s*([^\[\]]+?)\s*\]")
_KEY = re.compile(r"""\s*((?:[\w-]+|"[^"]*"|'[^']*')(?:\s*\.\s*(?:[\w-]+|"[^"]*"|'[^']*'))*)\s*=\s*(.*)""")
_QUOTES = ('"""', "'''")


def line_of(text: str, key_path: KeyPath) -> int | None:
    """Returns the line number of a key or table, or else of the nearest table around it, or else None.

    Lines are counted from 1. In `key_path`, the second `[[targets]]` is called "targets 2".

    >>> line_of('seed = 1\\n[time]\\nlimit_s = -3\\n', ("time", "limit_s"))
    3
    >>> line_of('seed = 1\\ntime.limit_s = -3\\n', ("time",))
    2
    """
    return _nearest_line(_lines_by_key(text), key_path)


def _lines_by_key(text: str) -> dict[KeyPath, int]:
    lines: dict[KeyPath, int] = {}
    for path, line in _key_lines(text):
        lines.setdefault(path, line)
    for path, line in list(lines.items()):  # `poll.command = ...` opens the table `poll` without a header
        for length in range(1, len(path)):
            lines.setdefault(path[:length], line)
    for path, line in list(lines.items()):  # `with_canonical_keys` has changed a key with "term"
        lines.setdefault(tuple(map(synonyms.canonical, path)), line)
    return lines


def _nearest_line(lines: dict[KeyPath, int], key_path: KeyPath) -> int | None:
    while key_path:
        if key_path in lines:
            return lines[key_path]
        key_path = key_path[:-1]  # a key in an inline table, or one that is missing from its table
    return None


def _key_lines(text: str) -> Iterator[tuple[KeyPath, int]]:
    """Yields the key path and the line number of each table header and key in TOML text. Skips multi-line strings."""
    table: KeyPath = ()
    counts: dict[KeyPath, int] = {}
    quote = ""
    for number, line in enumerate(text.splitlines(), 1):
        if quote:
            quote = "" if quote in line else quote
            continue
        header, key = _HEADER.match(line), _KEY.match(line)
        if header is not None:
            *parents, name = _split(header[2])
            table = ()
            for parent in parents:
                table = _numbered((*table, parent), counts)
            if header[1] == "[[":
                counts[(*table, name)] = counts.get((*table, name), 0) + 1
                yield (*table, name), number  # the array as a whole
            table = _numbered((*table, name), counts)
            yield table, number
        elif key is not None:
            yield (*table, *_split(key[1])), number
            quote = next((q for q in _QUOTES if key[2].count(q) == 1), "")


def _numbered(table: KeyPath, counts: Mapping[KeyPath, int]) -> KeyPath:
    """Returns a table's path, with its count appended if it is an array of tables in `counts`: ("targets 2",)."""
    return (*table[:-1], f"{table[-1]} {counts[table]}") if table in counts else table


def _split(dotted: str) -> KeyPath:
    """Splits a dotted TOML key into its names, without their quotes."""
    return tuple(name.strip().strip("\"'") for name in dotted.split("."))
