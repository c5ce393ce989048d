"""Changes of leader as a table of texts, which are all safe to print.

The views of elections, of a lease and of an incident each fill in one.  `sections/change_macros.html`, `markdown` and
`incident_text` print it, and do not ask where it comes from.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple, TypeVar

from onethrone.harness.report.changes.record import LeaderChange
from onethrone.harness.report.formatting import thousands

ROWS_MAX = 100
"""Maximum number of rows of a table.  The timeline shows everything."""

_Item = TypeVar("_Item")


class Quote(NamedTuple):
    """A server's own words."""

    host: str
    text: str
    op: int
    place: str = ""
    """Such as `n2/server.log:123`; empty if the words come from the history."""


class Figure(NamedTuple):
    """A cell with a length of time."""

    text: str
    note: str = ""
    link: str = ""
    """The id of a violation on the page, or of the section on limits."""


class ChangeRow(NamedTuple):
    """One change.  A text is empty where there is nothing to say."""

    change: LeaderChange
    span: tuple[int, int | None]
    """The time that the row is listed at, and the end of what a click on it shows."""
    why: str
    quotes: list[Quote]
    figures: list[Figure]
    """The last one is the time without a leader."""
    leader: str
    grant: str = ""
    """What follows the leader's name, such as ", term 3"."""
    notes: Sequence[str] = ()
    alarm: str = ""
    """What is wrong with the new leadership."""
    group: str = ""
    steps: str = ""
    """When the leader was elected and followed, for a reader who has no timeline."""


class ChangeTable(NamedTuple):
    """The changes of one group, or of all groups in imported logs."""

    title: str
    noun: str
    """What one row is, such as "failover"."""
    lead: list[str]
    """The paragraphs above the table."""
    headings: list[str]
    """For the cause, for each figure, and for the new leader."""
    rows: list[ChangeRow]
    """In the order of time; if there are too many, the most notable."""
    total: int
    no_cause: str = ""
    """Stands in for an empty `why`."""
    footnote: str = ""
    group_heading: str = ""
    """Empty unless the rows are of several groups."""
    file: str = ""
    """The file that has all changes, if there is one.  Such a table cites lines of logs, and no ops."""


def most_important(items: Sequence[_Item], importance: Callable[[_Item], Any], count_max: int) -> list[_Item]:
    """At most `count_max` items, in their original order.  Of equally important ones, the earlier stay."""
    ranked = sorted(range(len(items)), key=lambda index: importance(items[index]), reverse=True)
    return [items[index] for index in sorted(ranked[:count_max])]


def tally(labels: Iterable[str]) -> str:
    """How often something happened, and why.

    >>> tally(["killed"]), tally(["paused", "killed", "killed"])
    ('once. Cause: killed', '3 times. Causes: killed (2), paused (1)')
    """
    counts = Counter(labels)
    times = "once" if counts.total() == 1 else f"{thousands(counts.total())} times"
    causes = [f"{label} ({thousands(count)})" if len(counts) > 1 else label for label, count in counts.most_common()]
    heading = "Causes" if len(causes) > 1 else "Cause"
    return f"{times}. {heading}: {', '.join(causes)}"
