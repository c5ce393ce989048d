"""Turns an HTML page into text that is easy to read in a diff: its visible text, and the data behind its timeline."""

from __future__ import annotations

import base64
import hashlib
import itertools
import json
import re
import zlib
from html.parser import HTMLParser
from typing import Any

LINE_LENGTH = 200
"""JSON values up to this many characters stay on one line."""
NUMBERS_MAX = 24
"""Longer lists of numbers are replaced by their length and a digest."""

INLINE_TAGS = {"a", "abbr", "b", "code", "em", "i", "kbd", "mark", "small", "span", "strong", "sub", "sup", "time"}
CELL_TAGS = {"td", "th", "dd"}
HIDDEN_TAGS = {"script", "style"}
TEXT_ATTRIBUTES = ("title", "aria-label", "alt", "placeholder")
FOLDER_TIMESTAMP = r"\d{8}T\d{6}Z"
"""An attribute that names a results folder is shown as text, because the current time must stay out of digests."""


def digest(value: object) -> str:
    """A short hash of a JSON value."""
    return hashlib.sha256(json.dumps(value).encode()).hexdigest()[:10]


class TextExtractor(HTMLParser):
    """Collects the text of a page, with one block or table row on each line.

    Tooltips and links to files appear in square brackets.  The remaining attributes hold the positions of drawings,
    the colors of verdicts and the targets of links within the page.  They are collected separately.
    """

    def __init__(self) -> None:
        super().__init__()
        self.pieces: list[str] = []
        self.attributes: list[tuple[str, str | None]] = []
        self.open_tags: set[str] = set()

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        if tag in ("tr", "pre", *HIDDEN_TAGS):
            self.open_tags.add(tag)
        if tag in CELL_TAGS:
            self.pieces.append(" | ")
        elif tag == "tr":
            self.pieces.append("\n")
        elif tag not in INLINE_TAGS:
            self.end_block()
        for name, value in attrs:
            if value and (name in TEXT_ATTRIBUTES or re.search(FOLDER_TIMESTAMP, value)):
                self.pieces.append(f" [{name}: {' '.join(value.split())}] ")
            elif value and name == "href" and not value.startswith(("#", "data:")):
                self.pieces.append(f" [link: {value}] ")
            elif tag not in ("meta", "link", *HIDDEN_TAGS):
                self.attributes.append((name, value))

    def handle_endtag(self, tag: str) -> None:
        self.open_tags.discard(tag)
        if tag not in INLINE_TAGS | CELL_TAGS | {"dt"}:
            self.end_block()

    def handle_data(self, data: str) -> None:
        if self.open_tags & HIDDEN_TAGS:
            return
        self.pieces.append(data if "pre" in self.open_tags else data.replace("\n", " "))

    def end_block(self) -> None:
        self.pieces.append(" " if "tr" in self.open_tags else "\n")


def visible_text(html: str) -> str:
    """The text of a page, followed by a digest of the numbers in its attributes."""
    extractor = TextExtractor()
    extractor.feed(html)
    lines = [" ".join(line.split()) for line in "".join(extractor.pieces).splitlines()]
    # Only numbers count here, so that renaming a CSS class does not change every snapshot.
    numbers = [number for _, value in extractor.attributes for number in re.findall(r"\d+", value or "")]
    lines.append(f"<{len(numbers)} numbers in drawings and links, digest {digest(numbers)}>")
    return "\n".join(line for line in lines if line)


def embedded_data(html: str) -> dict[str, Any]:
    """The compressed JSON parts from which the page draws its timeline, with their bulky columns summarized."""
    parts = {}
    for name, packed in re.findall(r'<script[^>]* id="packed-([\w-]+)">([^<]*)', html):
        parts[name] = summarize(json.loads(zlib.decompress(base64.b64decode(packed))), name)
    return parts


def summarize(value: Any, path: str) -> Any:
    """Replaces long number columns, and lines that the page only copies from its inputs, with digests."""
    if isinstance(value, dict):
        return {key: summarize(item, f"{path}.{key}") for key, item in value.items()}
    if not isinstance(value, list):
        return value
    if path in ("rest.ops.x", "rest.evidence", "logs.text"):
        return f"<{len(value)} copied lines, digest {digest(value)}>"
    if len(value) > NUMBERS_MAX and not contains_text(value):
        return f"<{len(value)} items, digest {digest(value)}>"
    items = [summarize(item, path) for item in value]
    if path == "messages.contents" and len(items) > NUMBERS_MAX:
        return [*items[:NUMBERS_MAX], f"<{len(items)} items in all, digest {digest(items)}>"]
    return items


def contains_text(value: Any) -> bool:
    if isinstance(value, list):
        return any(contains_text(item) for item in value)
    return isinstance(value, str | dict)


def readable_json(value: Any, indent: str = "") -> str:
    """Formats a JSON value like YAML, but keeps short values on one line."""
    compact = json.dumps(value, ensure_ascii=False)
    if len(compact) <= LINE_LENGTH or not isinstance(value, dict | list):
        return compact
    labels = [f"{key}:" for key in value] if isinstance(value, dict) else itertools.repeat("-")
    items = value.values() if isinstance(value, dict) else value
    lines = []
    for label, item in zip(labels, items, strict=False):
        text = readable_json(item, indent + " ")
        separator = "" if text.startswith("\n") else " "
        lines.append(f"\n{indent}{label}{separator}{text}")
    return "".join(lines)
