"""Formats hosts, links, triggers and measurements as text for messages and reports."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

REQUEST_EVENT = "request "
"""The event with which a client sends a request is named by this, followed by the type of the request."""


def join_names(names: list[str]) -> str:
    """Joins names as in "n1, n2 and n3". Returns "nobody" for an empty list."""
    if not names:
        return "nobody"
    if len(names) == 1:
        return names[0]
    return f"{', '.join(names[:-1])} and {names[-1]}"


def count(number: int, noun: str) -> str:
    """Returns a number with its noun, such as "1 file" or "1,200 files"."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def describe_syncs(evidence: Mapping[str, Any], verb: str) -> str:
    """Describes how many disk syncs a fault delayed or failed. Raises KeyError for another fault's evidence.

    >>> describe_syncs({"syncs": 12, "mean_ms": 201.3, "longest_ms": 204.0}, "delayed")
    '12 syncs delayed for 201 ms on average, 204 ms at most'
    >>> describe_syncs({"syncs": 1, "longest_ms": 14950.2}, "delayed")
    '1 sync delayed for up to 14,950 ms'
    >>> describe_syncs({"syncs": 0, "untrapped": ["O_DSYNC"]}, "failed")
    'the server made no sync calls, so the fault had no effect (the server uses O_DSYNC, which bypasses this fault)'
    """
    count, ways = evidence["syncs"], evidence.get("untrapped")
    text = (
        f"{count:,} sync{'s' if count != 1 else ''} {verb}"
        if count
        else "the server made no sync calls, so the fault had no effect"
    )
    if "mean_ms" in evidence:
        text += f" for {evidence['mean_ms']:,.0f} ms on average, {evidence['longest_ms']:,.0f} ms at most"
    elif "longest_ms" in evidence:
        text += f" for up to {evidence['longest_ms']:,.0f} ms"
    return text + (f" (the server uses {join_names(ways)}, which bypasses this fault)" if ways else "")


def describe_trigger(trigger: Mapping[str, Any], hosts: list[str], late_ms: object) -> str:
    """Describes the event that triggered a fault on `hosts`, as in 'when it reports "elected" (2.1 ms later)'."""
    subject = "it" if hosts == [trigger.get("server")] else trigger.get("server")
    late = f" ({late_ms:.1f} ms later)" if isinstance(late_ms, int | float) and late_ms else ""
    event = str(trigger.get("event"))
    if event.startswith(REQUEST_EVENT):
        return f"when {subject} sends its {event.removeprefix(REQUEST_EVENT)} request{late}"
    return f'when {subject} reports "{event}"{late}'


def describe_links(grudge: Mapping[str, Any]) -> str:
    """Returns the start of a sentence about a grudge's links, such as "the links between n1 and n2 are"."""
    edges = {(a, str(b)) for a, others in grudge.items() for b in others}
    names = sorted({name for edge in edges for name in edge})
    for hub in names:
        others = [name for name in names if name != hub]
        if all(hub in edge for edge in edges):
            if edges == {(hub, b) for b in others} | {(b, hub) for b in others}:
                return f"the links between {hub} and {join_names(others)} are"
            if edges == {(hub, b) for b in others}:
                return f"the links from {join_names(others)} to {hub} are"
            if edges == {(b, hub) for b in others}:
                return f"the links from {hub} to {join_names(others)} are"
    is_mesh = len(edges) == len(names) * (len(names) - 1)
    return f"{'all' if is_mesh else 'some'} links between {join_names(names)} are"


def describe_packets(evidence: Mapping[str, Any]) -> str:
    """Describes how a fault delayed, reordered, corrupted or lost packets. Returns "" for other evidence.

    >>> describe_packets({"packets": 9, "lost": 0, "released": 1, "delay_ms": {"min": 31.0, "mean": 50.2, "max": 69.5}})
    'packets were delayed by 50.2 ms (31 to 69.5 ms), 1 held until the end'
    """
    delay = evidence.get("delay_ms")
    parts = [f"packets were delayed by {delay['mean']:g} ms ({delay['min']:g} to {delay['max']:g} ms)"] if delay else []
    counts = {"overtook": "reordered", "damaged": "corrupted", "released": "held until the end", "lost": "lost"}
    return ", ".join(parts + [f"{evidence[name]:,} {what}" for name, what in counts.items() if evidence.get(name)])
