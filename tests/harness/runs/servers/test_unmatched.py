"""Which line of a leader that its parser has missed goes into the history."""

from __future__ import annotations

import pytest

from onethrone.harness.runs.servers.unmatched import SILENT_NS, UnmatchedLines
from onethrone.harness.systems.reports import HostTime, StateReport


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ("one, two, NAMED, three", ["two"]),
        ("NAMED, one, two", ["one"]),
        ("promoted, two, NAMED, lease of the leader renewed", ["promoted"]),
        ("one, NAMED, promoted, two", ["promoted"]),
        ("old election, NAMED, LOOKING, two", ["two"]),
        ("one, NAMED, LEADING, two", []),
        ("promoted", []),
    ],
)
def test_the_likeliest_line_is_recorded(lines: str, expected: list[str]) -> None:
    recorded: list[str] = []
    unmatched = UnmatchedLines({"n1": "1", "n2": "2"}, lambda host, line, named_ns: recorded.append(line))
    states = {
        "NAMED": ("n1", StateReport(HostTime(), "FOLLOWING", "2")),
        "LOOKING": ("n2", StateReport(HostTime(), "LOOKING")),
        "LEADING": ("n2", StateReport(HostTime(), "LEADING")),
    }
    for line in lines.split(", "):
        host, *reports = states.get(line, ("n2",))
        unmatched.feed(host, line, reports, 0)
    unmatched.on_stop("n2", SILENT_NS)
    assert recorded == expected
