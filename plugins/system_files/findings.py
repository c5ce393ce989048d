"""Defines the findings of a system check, and formats them for the terminal."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Literal, get_args

import msgspec

Topic = Literal[
    "Start", "Candidates", "Names", "Patterns", "Events", "Clients", "Commands", "Times", "Guarantees", "Reach"
]
Level = Literal["ok", "note", "problem"]
"""A problem would break a run, or make it fail or inconclusive. A note is worth reading, but fails no check."""

QUOTE_MAX = 240
"""Maximum number of characters of a quoted line."""


class Finding(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result of one test.

    Attributes:
        code: A stable name for the kind of finding, for programs.
        subject: The server, pattern, command or guarantee that the finding is about.
        message: The finding in words, to be printed after the subject.
        quotes: Lines of a log, or the output of a command, that show it.
    """

    topic: Topic
    level: Level
    code: str
    subject: str
    message: str
    remedy: str = ""
    quotes: tuple[str, ...] = ()


def shorten(text: str) -> str:
    """Returns the text on one line, without its middle if it is long.

    Spaces within a line are preserved, because users copy patterns from the text.
    """
    line = " ".join(part.strip() for part in text.strip().splitlines())
    return line if len(line) <= QUOTE_MAX else f"{line[: QUOTE_MAX // 3]} ... {line[-2 * QUOTE_MAX // 3 :]}"


def format_findings(findings: Iterable[Finding]) -> Iterator[str]:
    """Yields the terminal lines for the findings, grouped by topic."""
    by_topic: dict[str, list[Finding]] = {topic: [] for topic in get_args(Topic)}
    for finding in findings:
        by_topic[finding.topic].append(finding)
    for topic, of_topic in by_topic.items():
        if of_topic:
            yield "Coverage" if topic == "Reach" else topic  # `--json` keeps the topic "Reach"
            yield from (line for finding in of_topic for line in _format(finding))
            yield ""


def _format(finding: Finding) -> Iterator[str]:
    """Yields the terminal lines for one finding: its message, its quotes and its remedy."""
    label = finding.level.upper() if finding.level == "problem" else finding.level
    yield f"  {label:<8} {finding.subject}: {finding.message}"
    yield from (f"             | {shorten(quote)}" for quote in finding.quotes)
    if finding.remedy:
        yield f"           {finding.remedy}"
