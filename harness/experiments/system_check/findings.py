"""What a check of a system found, and how the terminal shows it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Literal, get_args

import msgspec

Topic = Literal[
    "Start", "Candidates", "Names", "Patterns", "Events", "Clients", "Commands", "Times", "Guarantees", "Reach"
]
Level = Literal["ok", "note", "problem"]
"""A problem would make a run fail, or its verdict false or unknown.  A note is worth reading, and fails no check."""

QUOTE_MAX = 240
"""Maximum number of characters of a quoted line."""


class Finding(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result of one test.

    Attributes:
        code: A stable name for the kind of finding, for programs.
        subject: The server, pattern, command or promise that it is about.
        message: The same for people, to follow the subject.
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
    """The text on one line, without its middle if it is long.  Its spaces stay, since patterns are copied from it."""
    line = " ".join(part.strip() for part in text.strip().splitlines())
    return line if len(line) <= QUOTE_MAX else f"{line[: QUOTE_MAX // 3]} ... {line[-2 * QUOTE_MAX // 3 :]}"


def format_findings(findings: Iterable[Finding]) -> Iterator[str]:
    """The lines for the terminal, by topic."""
    by_topic: dict[str, list[Finding]] = {topic: [] for topic in get_args(Topic)}
    for finding in findings:
        by_topic[finding.topic].append(finding)
    for topic, of_topic in by_topic.items():
        if of_topic:
            yield "Coverage" if topic == "Reach" else topic  # `--json` keeps the topic "Reach"
            yield from (line for finding in of_topic for line in _format(finding))
            yield ""


def _format(finding: Finding) -> Iterator[str]:
    label = finding.level.upper() if finding.level == "problem" else finding.level
    yield f"  {label:<8} {finding.subject}: {finding.message}"
    yield from (f"             | {shorten(quote)}" for quote in finding.quotes)
    if finding.remedy:
        yield f"           {finding.remedy}"
