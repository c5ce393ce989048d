"""The patterns of a TOML system, which find fields in a server's log or in the answer to a poll.

The model.  A pattern matches a text, and captures values such as `epoch` and `leader`.  There are two kinds.

A *regular expression* is in RE2, so matching takes time in proportion to the text, whatever the pattern.  Its groups
capture the values.  One with several lines matches

*   in a log: lines in that order, with any others between them.  The event happens at the last one;
*   in a poll: one answer in which all of them match, in any order.

A *JSON pattern* is a table of JMESPath expressions.  It matches a JSON document anywhere in the text, if `when` is true
of it and every other expression has a value.

Neither kind matches if it captures an empty name: `leader=` names no leader.

>>> log = PatternSet("patterns", {"leads": ["vote for me in (?P<epoch>\\\\d+)\\nelected"]})
>>> [log.match_line(line) for line in ("vote for me in 3", "noise", "I am elected", "I am elected")]
[{}, {}, {'leads': {'epoch': '3'}}, {}]
>>> poll = PatternSet("poll", {"leads": [{"when": "raft.state == 'Leader'", "epoch": "raft.term"}]})
>>> poll.match_answer('warning: no TLS {"raft": {"state": "Leader", "term": 3}}')
{'leads': {'epoch': '3'}}
"""

from __future__ import annotations

import contextlib
import json
import re
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import islice
from typing import Any, get_args

import jmespath
import re2  # type: ignore[import-untyped]
from jmespath.exceptions import JMESPathError
from jmespath.functions import Functions

from onethrone.checker import synonyms
from onethrone.harness import UsageError
from onethrone.harness.common import toml
from onethrone.harness.systems.logs.log_formats import SymptomKind

FIELDS = {
    "leads": ("epoch",),
    "follows": ("leader", "epoch"),
    "no_leader": ("epoch",),
    "steps_down": ("epoch",),
    "epoch": ("epoch",),
    "votes": ("leader", "epoch"),
    "alias": ("alias",),
    "error": ("message",),
}
"""The values that a pattern may capture, by its key."""
IMPORT_FIELDS = {
    "hears": ("leader",),
    "remembers": (),
    "echoes": (),
    "misses": (),
    "sees": (),
    "unrelated": (),
    "recognize": (),
    "writer": ("alias",),
    "names": ("name", "address", "id"),
    "cluster": ("cluster",),
    "group": ("group", "scope"),
    "version": ("version",),
    "started": (),
    "stopped": (),
}
"""The same for the keys that only `[imports]` has."""
SYMPTOM_FIELDS = dict.fromkeys(get_args(SymptomKind), ("peer", "duration", "ms"))
"""The same for the keys of `[imports.symptoms]`."""
_ALL_FIELDS = FIELDS | IMPORT_FIELDS | SYMPTOM_FIELDS
_NEEDS_ALL = {
    "epoch": "the server's current epoch",
    "votes": "whom the server voted for, and in which epoch",
    "alias": "a name of this server",
    "hears": "the server that the line names as leader",
    "writer": "the name of the server that wrote the line",
    "cluster": "the cluster's name or ID",
    "version": "the server's version",
    "group": "the name of the group that the line is about",
}
"""The keys whose patterns must capture all of their values, and what those mean."""

INTERRUPTED = "interrupted"
"""A mark among the captures of several lines: the server's state changed between them."""
BROKEN_MAX = 100
"""Maximum number of brackets in one text that are tried in vain as the start of a JSON document."""
REPEATS_MAX = 100
"""Maximum number of matches of one pattern in one line."""
DIGITS_MAX = 100
"""Maximum length of an epoch.  Python reads longer hexadecimal numbers than it can print."""

Source = str | Mapping[str, str]
"""A pattern as the file has it."""
Captures = dict[str, str]
"""The values that a pattern captured, by name."""
Fill = Callable[[str, Callable[[str], str]], str]
"""Replaces the placeholders of a text, passing their values through a function that quotes them."""

_BRACKET = re.compile(r"[{\[](?!(?<=\w\[)-?\d+\])")
"""Where JSON may begin.  `errors[0]` in a traceback and `etcd[4711]` are none: they would match every negation."""
_PLACEHOLDER = re.compile(r"\{[a-z]+\}")
_DOUBLE_QUOTED = re.compile(r'[=!]=\s*"')
_LITERAL = re.compile(r"'[^']*'|`[^`]*`")
_DECODER = json.JSONDecoder(strict=False)


class Text:
    """A line or an answer, which is searched for JSON at most once."""

    def __init__(self, text: str) -> None:
        self.text = text

    @cached_property
    def documents(self) -> list[Any]:
        """The JSON objects and arrays in it.  The complete parts of a document that is cut off do not count."""
        documents, position, broken = [], 0, 0
        while broken < BROKEN_MAX and (bracket := _BRACKET.search(self.text, position)):
            try:
                document, position = _DECODER.raw_decode(self.text, bracket.start())
                documents.append(document)
            except json.JSONDecodeError as error:
                position, broken = max(error.pos, bracket.end()), broken + 1
            except (ValueError, RecursionError):  # a huge number, or brackets without end
                break
        return documents


class RegexPattern:
    """A regular expression.  It remembers which of its lines have matched so far."""

    def __init__(self, text: str) -> None:
        """Raises `re2.error`."""
        self.text = text
        self.matches = 0
        """How many times the whole pattern has matched."""
        self.cues = [line for line in text.split("\n") if line]
        """Regular expressions.  A line that matches none of them means nothing to this pattern."""
        self._lines = [re2.compile(line, options=_options()) for line in self.cues]
        self.fields = [synonyms.canonical(name) for line in self._lines for name in line.groupindex]
        self._partial: list[Captures] = []
        """The captures of the lines that have matched so far."""
        self.advanced_by: Text | None = None
        """The latest of them."""

    def reset(self) -> None:
        """Discard a partial match, because the next line comes from a new process."""
        self._partial = []

    def interrupt(self, epoch: int | None) -> None:
        """The latest line changed the server's role (None), or named this epoch.  That may outdate a partial match."""
        if self._partial:
            with contextlib.suppress(KeyError, ValueError):
                if epoch is None or epoch > integer(_merge(self._partial)["epoch"]):
                    self._partial[0][INTERRUPTED] = ""

    def match_line(self, line: Text) -> Captures | None:
        """The captures if this line of a log completes the pattern, or else None."""
        for index in range(min(len(self._partial), len(self._lines) - 1), -1, -1):
            captures = _search(self._lines[index], line.text)
            if captures is not None:
                self._partial, self.advanced_by = [*self._partial[:index], captures], line
                if index < len(self._lines) - 1:
                    return None
                captures, self._partial = _merge(self._partial), []
                return captures
        return None

    def match_repeatedly(self, line: str) -> list[Captures]:
        """The captures of each match in one line.  Only the pattern's last line counts."""
        matches = islice(self._lines[-1].finditer(line), REPEATS_MAX)
        return [{name: value for name, value in match.groupdict().items() if value} for match in matches]

    def match_answer(self, answer: Text) -> Captures | None:
        """The captures if every line of the pattern matches in the answer, or else None."""
        captures = [_search(line, answer.text) for line in self._lines]
        return None if None in captures else _merge(captures)

    def from_match(self, line: str) -> str:
        """The line that completed the pattern, from the start of the match."""
        match = self._lines[-1].search(line)
        return line if match is None else line[match.start() :].partition("\n")[0]


def _options() -> Any:
    options = re2.Options()
    options.log_errors = False
    return options


def _search(line: Any, text: str) -> Captures | None:
    match = line.search(text)
    if match is None:
        return None
    captures = {synonyms.canonical(name): value for name, value in match.groupdict().items() if value is not None}
    return None if "" in (captures.get("leader"), captures.get("alias")) else captures


def _merge(lines: list[Any]) -> Captures:
    return {name: value for captures in lines for name, value in captures.items()}


class JsonPattern:
    """A table of JMESPath expressions.  If one begins with `[`, they see a text's documents as one array."""

    def __init__(self, table: Mapping[str, str]) -> None:
        """Raises `JMESPathError`."""
        self.text = "{ " + ", ".join(f"{name} = {json.dumps(text)}" for name, text in table.items()) + " }"
        self.matches = 0
        """How many times it has matched."""
        self._values = {synonyms.canonical(name): _compile(text) for name, text in table.items()}
        self._when = self._values.pop("when", None)
        self._indexes = any(text.lstrip().startswith("[") for text in table.values())
        self.fields = list(self._values)
        self.cues = (self._when and _literals(self._when.parsed)) or ["[{[]"]
        """See `RegexPattern.cues`."""

    def match_answer(self, answer: Text) -> Captures | None:
        """The captures in the first document that matches, or None."""
        documents = answer.documents
        if self._indexes and documents and [type(document) for document in documents] != [list]:
            documents = [documents]
        for document in documents:
            with contextlib.suppress(JMESPathError, TypeError, ValueError, ArithmeticError, RecursionError):
                if self._when is None or _is_true(self._when.search(document)):
                    captures = {name: _as_text(value.search(document)) for name, value in self._values.items()}
                    if all(captures.values()):
                        return captures
        return None

    match_line = match_answer

    def from_match(self, line: str) -> str:
        """The whole line: a match has no position."""
        return line


def _compile(expression: str) -> Any:
    with warnings.catch_warnings(action="ignore"):  # about `leader` in backticks, which still means the string
        return jmespath.compile(expression)


def holds(condition: str, values: Mapping[str, Any]) -> bool:
    """Whether a condition in JMESPath is true of these values.  Raises ValueError, also if it names another one."""
    try:
        compiled = _compile(condition)
        unknown = [name for name in _fields(compiled.parsed) if name not in values]
        is_true = _is_true(compiled.search(dict(values)))
    except (JMESPathError, RecursionError, TypeError):
        raise ValueError(f"must be a JMESPath condition such as \"w == 'majority'\", not {condition!r}") from None
    if unknown:
        raise ValueError(
            f"{unknown[0]} is not defined in [settings]; put string literals in single quotes, and numbers in backticks"
        )
    return is_true


def _fields(node: Any) -> list[str]:
    children = [child for child in node["children"] if isinstance(child, dict)]
    return [node["value"]] if node["type"] == "field" else [name for child in children for name in _fields(child)]


def _literals(node: Any) -> list[str]:
    """Words, one of which is in every document that makes this condition true.  Empty if we cannot tell."""
    kind, children = node["type"], node["children"]
    if kind == "and_expression":
        return _literals(children[0]) or _literals(children[1])
    if kind == "or_expression":
        left, right = map(_literals, children)
        return left + right if left and right else []
    if kind == "comparator" and node["value"] == "eq" and children[0]["type"] == "field":
        value = children[1]["value"] if children[1]["type"] == "literal" else None
        if type(value) in (int, str) and re.fullmatch("[A-Za-z0-9_ ]+", str(value)):
            return [f'"{value}"' if isinstance(value, str) else str(value)]
    return []


def _is_true(value: Any) -> bool:
    """As in JMESPath, where the number 0 is true."""
    return bool(value) or type(value) in (int, float)


def _as_text(value: Any) -> str:
    """A string or a number as text, so that 5, 5.0, "5" and {"$numberLong": "5"} are the same.  Otherwise ""."""
    if isinstance(value, dict) and len(value) == 1 and next(iter(value)).startswith("$"):
        (value,) = value.values()
    if type(value) in (int, float):
        return str(value).removesuffix(".0")
    return value if isinstance(value, str) else ""


Pattern = RegexPattern | JsonPattern


class PatternSet:
    """The patterns of one table of the file, for one server.  It is false if it has none.

    Args:
        name: The name of the table.
        sources: The alternatives of each key.
        fill: Replaces their placeholders.

    Raises:
        UsageError: The value of a placeholder breaks a pattern.
    """

    def __init__(self, name: str, sources: Mapping[str, Sequence[Source]], fill: Fill = lambda text, _: text) -> None:
        self.name = name
        self.patterns = [(key, self._pattern(key, source, fill)) for key in sources for source in sources[key]]
        """Each with its key."""
        self._latest = Text("")

    def _pattern(self, key: str, source: Source, fill: Fill) -> Pattern:
        filled: Source
        if isinstance(source, str):
            filled = fill(source, escape)
        else:
            filled = {name: fill(text, lambda value: value.replace("'", "\\'")) for name, text in source.items()}
        if filled not in (source, "") and (problem := next(problems(key, filled), "")):
            raise UsageError(
                f"after its placeholders are filled in, the pattern {problem}", where=f"[{self.name}] {key}"
            )
        return RegexPattern(filled) if isinstance(filled, str) else JsonPattern(filled)

    def __bool__(self) -> bool:
        return bool(self.patterns)

    def has(self, *keys: str) -> bool:
        """Whether it has a pattern for one of these keys."""
        return any(key in keys for key, _ in self.patterns)

    def match_line(self, line: str) -> dict[str, Captures]:
        """Match the next line of a log.  Returns, by key, the captures of its first alternative that matches."""
        text = self._latest = Text(line)
        return self._first_of_each([(*each, each[1].match_line(text)) for each in self._candidates(line)], line)

    def match_repeatedly(self, line: str) -> Iterator[Captures]:
        """The captures of every match of every pattern in a line that stands alone."""
        for _, pattern in self._candidates(line):
            if isinstance(pattern, RegexPattern):
                yield from pattern.match_repeatedly(line)
            elif captures := pattern.match_line(Text(line)):
                yield captures

    def count_candidates(self, line: str) -> int:
        """How many patterns a line may match, or match a part of.  This is much faster than matching it."""
        return len(self._candidates(line))

    def _candidates(self, line: str) -> list[tuple[str, Pattern]]:
        """The patterns whose cues are in a line, in their order.  One pass over the line finds them all."""
        cues, owners = self._cues
        if cues is None:
            return self.patterns
        hits = cues.Match(line.encode(errors="replace"))
        return [self.patterns[index] for index in sorted({owners[hit] for hit in hits})] if hits else []

    @cached_property
    def _cues(self) -> tuple[Any, list[int]]:
        """An RE2 set of all cues, or None if they are too many.  And for each cue, the index of its pattern."""
        cues, owners = re2.Set.SearchSet(_options()), []
        try:
            for index, (_, pattern) in enumerate(self.patterns):
                for cue in pattern.cues:
                    cues.Add(cue)
                    owners.append(index)
            cues.Compile()
        except re2.error:
            return None, []
        return cues, owners

    def match_answer(self, answer: str) -> dict[str, Captures]:
        """The same for a text that stands alone, such as the answer to a poll."""
        text = Text(answer)
        return self._first_of_each([(*each, each[1].match_answer(text)) for each in self.patterns], answer)

    def _first_of_each(self, results: list[tuple[str, Pattern, Captures | None]], text: str) -> dict[str, Captures]:
        matches: dict[str, Captures] = {}
        for key, pattern, captures in results:
            if captures is not None:
                pattern.matches += 1
                matches.setdefault(
                    key, {"message": pattern.from_match(text)} | captures if key == "error" else captures
                )
        return matches

    def interrupt(self, epoch: int | None) -> None:
        """See `RegexPattern.interrupt`.  A line does not interrupt a match of which it is a part."""
        latest = self._latest
        for key, pattern in self.patterns:
            if key in ("leads", "follows") and isinstance(pattern, RegexPattern) and pattern.advanced_by is not latest:
                pattern.interrupt(epoch)

    def skip(self) -> None:
        """Lines may be missing here, and they may have outdated every partial match."""
        self._latest = Text("")
        self.interrupt(None)

    def reset(self) -> None:
        """Discard partial matches, because the next line comes from a new process."""
        for _, pattern in self.patterns:
            if isinstance(pattern, RegexPattern):
                pattern.reset()


def integer(text: str) -> int:
    """Parse an epoch: a decimal number, or one such as 0x1f.  Raises ValueError."""
    if len(text) > DIGITS_MAX:
        raise ValueError(text)
    return int(text, 16 if text[:2] in ("0x", "0X") else 10)


def escape(text: str) -> str:
    """A regular expression that matches exactly this text."""
    return str(re2.escape(text))


# ---- validation ------------------------------------------------------------------------------------------------------


def as_lists(table: dict[str, Any]) -> dict[str, Any]:
    """A table of the file in which each key for patterns has a list, even if it has one pattern."""
    return {
        key: [value] if key in _ALL_FIELDS and not isinstance(value, list) else value for key, value in table.items()
    }


def captures(source: Any, name: str) -> bool:
    """Whether a pattern, which may be invalid, captures this value."""
    names = re.findall(r"<(\w+)>", source) if isinstance(source, str) else source if isinstance(source, dict) else ()
    return name in map(synonyms.canonical, names)


def problems(key: str, source: Any) -> Iterator[str]:
    """What is wrong with a pattern for this key."""
    if isinstance(source, str):
        yield from _regex_problems(key, source)
    elif isinstance(source, dict) and all(isinstance(text, str) for text in source.values()):
        yield from _json_problems(key, source)
    else:
        yield f"must be a regular expression or a table of JMESPath expressions, not {toml.describe_value(source)}"


def _regex_problems(key: str, text: str) -> Iterator[str]:
    try:
        pattern = RegexPattern(text)
    except re2.error as error:
        reason = error.args[0]
        yield f"is not a valid RE2 pattern: {reason.decode(errors='replace') if isinstance(reason, bytes) else reason}"
        return
    if not text.strip():
        yield "is empty, so it would match every line"
    yield from _field_problems(key, pattern.fields, "named group")


def _json_problems(key: str, table: dict[str, str]) -> Iterator[str]:
    if not table:
        yield "is empty, so it would match every JSON document"
    yield from _field_problems(key, [synonyms.canonical(name) for name in table if name != "when"], "key")
    for name, text in table.items():
        if problem := _expression_problem(text):
            yield f"has an invalid JMESPath expression for {name}: {problem}"


def _field_problems(key: str, names: list[str], noun: str) -> Iterator[str]:
    allowed = _ALL_FIELDS[key]
    for name in names:
        if name not in allowed:
            choices = ("when", *allowed) if noun == "key" else allowed
            yield f"has an unknown {noun} {name!r} (allowed: {', '.join(choices) or 'none'})"
    needed = [name for name in allowed if name != "scope"]
    if key in _NEEDS_ALL and set(needed) - set(names):
        nouns = f"{noun}s" if len(needed) > 1 else noun
        listed = " and ".join(f"`{name}`" for name in needed)
        yield f"needs the {nouns} {listed}, to capture {_NEEDS_ALL[key]}"


def _expression_problem(text: str) -> str:
    quotes = "write strings as 'leader', and numbers and booleans as `1` or `true`"
    try:
        functions = set(_functions(_compile(_PLACEHOLDER.sub("1", text)).parsed))
    except (JMESPathError, ValueError, RecursionError):
        return (
            f"{toml.describe_value(text)} cannot be parsed; {quotes}, and put keys that contain a hyphen in double "
            "quotes"
        )
    # Both would be the name of a field, which is null, and equal to every other field that is missing.
    bare = _LITERAL.sub("''", text)
    if _DOUBLE_QUOTED.search(bare) or re.search(r"[=!]=\s*(true|false)\b", bare):
        return f"the right side of the comparison is read as a field name; {quotes}"
    unknown = sorted(functions - set(Functions.FUNCTION_TABLE))
    return f"unknown function {unknown[0]}()" if unknown else ""


def _functions(node: Any) -> Iterator[str]:
    """The functions that an expression calls.  JMESPath itself looks them up only when it gets there."""
    if isinstance(node, dict):
        if node["type"] == "function_expression":
            yield node["value"]
        for child in node["children"]:
            yield from _functions(child)
