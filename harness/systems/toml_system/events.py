"""The events that follow from the `[patterns]` of a TOML system, for a file whose `[events]` lack them.

The model.  Hosts search for plain texts, so an event is the texts that one alternative of a pattern spells out.  What
the pattern leaves open, such as a number or a name, may be anything.  An event only aims faults, and proves nothing.

The rules:

1.  `leads` gives `elected`, `no_leader` gives `looking`, and `votes` gives `vote granted`.
2.  Of several alternatives, one that speaks of a candidate or an election comes first.
3.  An alternative is left out if its texts are too short, or if the pattern of another role spells them out, too.
4.  A poll gives no event: its answers repeat a state, and come late.

>>> from_patterns({"leads": [r"term (?P<epoch>\\d+): I won"], "no_leader": ["became (follower|candidate)"]})
{'elected': [['term ', ': I won']], 'looking': [['became candidate']]}
"""

from __future__ import annotations

import re
import warnings
from collections.abc import Mapping
from itertools import islice, product
from re import _parser  # type: ignore[attr-defined]
from typing import Any

from onethrone.harness.systems.interface import EventLines
from onethrone.harness.systems.toml_system.patterns import Source
from onethrone.harness.systems.toml_system.tables import Patterns
from onethrone.nemesis.injector.triggers import LINES_MAX, TEXT_MAX_CHARS, TEXTS_MAX

_EVENTS = {
    "elected": ("leads", ("follows", "no_leader", "steps_down")),
    "looking": ("no_leader", ("leads", "follows")),
    "vote granted": ("votes", ("leads", "follows")),
}
"""The key of each event's pattern, and the keys whose lines must not pass for it."""
SPELLINGS_MAX = 16
"""Maximum number of alternatives that are considered within one pattern."""
LETTERS_MIN = 5
"""Minimum number of letters and digits in the texts of a line."""
_GAP = "\n"
"""Stands for what a pattern leaves open.  No line contains it."""
_ELECTION = re.compile("andidate|lection|ampaign", re.IGNORECASE)
_EQUALS = re.compile(r"\s*(?:\w+\.)*(\w+)\s*==\s*(?:'([\w .:-]+)'|`(\d{4,})`)\s*", re.ASCII)


def from_patterns(patterns: Mapping[str, Patterns]) -> dict[str, EventLines]:
    """The events that these valid patterns for a log imply.  Placeholders stay as they are."""
    spelled = {key: [one for source in sources for one in _spellings(source)] for key, sources in patterns.items()}
    events: dict[str, EventLines] = {}
    for name, (key, rivals) in _EVENTS.items():
        others = [lines[-1] for rival in rivals for lines in spelled.get(rival, ())]
        candidates = ([list(filter(str.strip, line.split(_GAP))) for line in lines] for lines in spelled.get(key, ()))
        if usable := [event for event in candidates if _is_distinct(event, others) and _fits_a_trigger(event)]:
            events[name] = next((event for event in usable if _ELECTION.search(" ".join(event[-1]))), usable[0])
    return events


def _is_distinct(event: EventLines, others: list[str]) -> bool:
    is_long = all(sum(map(str.isalnum, "".join(texts))) >= LETTERS_MIN for texts in event)
    return is_long and not any(all(text in line for text in event[-1]) for line in others)


def _fits_a_trigger(event: EventLines) -> bool:
    fit = (len(texts) <= TEXTS_MAX and max(map(len, texts)) <= TEXT_MAX_CHARS for texts in event)
    return len(event) <= LINES_MAX and all(fit)


def _spellings(source: Source) -> list[tuple[str, ...]]:
    """The lines of each alternative within a pattern, with gaps.  Empty if we cannot tell."""
    if not isinstance(source, str):
        terms = [_EQUALS.fullmatch(term) for term in source.get("when", "").split("&&")]
        texts = [f'"{term[1]}"{_GAP}' + (term[3] or f'"{term[2]}"') for term in terms if term]
        return [(_GAP.join(texts),)] if all(terms) else []
    if re.search(r"\(\?[a-zA-Z]*i[a-zA-Z-]*[:)]", source):  # it ignores case, and hosts do not
        return []
    try:
        with warnings.catch_warnings(action="error"):  # Python warns of syntax that means something else in RE2
            lines = [_spell(_parser.parse(line.replace("(?<", "(?P<"))) for line in source.split("\n") if line]
    except (re.error, Warning, RecursionError, OverflowError):
        return []
    return list(islice(product(*lines), SPELLINGS_MAX))


def _spell(expression: Any) -> list[str]:
    parts = []
    for kind, value in expression:
        if kind is _parser.LITERAL:
            parts.append([chr(value)])
        elif kind is _parser.SUBPATTERN:
            parts.append(_spell(value[-1]))
        elif kind is _parser.BRANCH:
            parts.append([text for branch in value[-1] for text in _spell(branch)])
        else:
            parts.append([_GAP])
    return ["".join(texts) for texts in islice(product(*parts), SPELLINGS_MAX)]
