"""Standard output and standard error, as every command writes to them.

Text from hosts and files may contain what a terminal obeys: escape sequences, new titles, marks that reverse the
direction of writing.  The rules:

1.  `EscapingStream` replaces both streams while a command runs, so nothing that is printed bypasses it.  It writes such
    characters as `\\u001b`, as JSON does.  Code that draws with escape sequences of its own writes to `plain(stream)`,
    and escapes what it quotes with `printable`.
    It also masks secrets (`masking`).  `colored` marks its text with Unicode's noncharacters, and only
    the stream turns those into escape sequences.
2.  A stream that cannot be written to raises `OutputLost`, which names the stream.  It has no `errno`, so that a reader
    who went away is not mistaken for a pipe that broke elsewhere in the program.

    >>> printable("n1\\x1b[31m says \\u202eolleh")
    'n1\\\\u001b[31m says \\\\u202eolleh'
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
from collections.abc import Iterable, Iterator
from typing import Any, TextIO, cast

from onethrone.harness.masking import masked

_HARMLESS = "\n\t"
"""Characters that move the cursor, and do no harm."""
_COLORS: dict[bool | str, str] = {True: "\ufdd0", False: "\ufdd1", "unknown": "\ufdd2"}
_RESET = "\ufdd3"
_SEQUENCES = {"\ufdd0": "\x1b[1;32m", "\ufdd1": "\x1b[1;31m", "\ufdd2": "\x1b[1;33m", _RESET: "\x1b[0m"}
_MARK = re.compile(f"([{''.join(_SEQUENCES)}])")


def printable(text: str) -> str:
    """`text`, where every character that a terminal would obey or not show is written as an escape."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() or c in _HARMLESS else _escape(c) for c in text)


def _escape(character: str) -> str:
    units = character.encode("utf-16-be", "surrogatepass").hex()
    return "".join(f"\\u{units[at : at + 4]}" for at in range(0, len(units), 4))


def colored(text: str, valid: bool | str) -> str:
    """`text` in the color of this verdict, if a command prints it to a terminal.  NO_COLOR turns that off."""
    stream = sys.stdout
    if not (isinstance(stream, EscapingStream) and stream.isatty()) or os.environ.get("NO_COLOR"):
        return text
    start = _COLORS.get(valid, _COLORS["unknown"])
    return text if os.environ.get("TERM", "dumb") in ("", "dumb") else f"{start}{text}{_RESET}"


Row = tuple[str, str | Iterable[str]]
"""A label, and its text of one line or several."""


def with_rows(headline: str, rows: Iterable[Row]) -> str:
    """How a command ends: a headline, and below it the label and the text of each row that has a text."""
    lines = [headline]
    for label, texts in rows:
        own = filter(None, [texts] if isinstance(texts, str) else texts)
        lines += [f"  {'' if number else label:<10}  {text}" for number, text in enumerate(own)]
    return "\n".join(lines)


class OutputLost(OSError):
    """Standard output or standard error cannot be written to."""

    def __init__(self, stream: TextIO, name: str, error: OSError) -> None:
        super().__init__(f"{name}: {(error.strerror or str(error)).lower()}")
        self.stream = stream
        self.reader_gone = isinstance(error, BrokenPipeError)
        """The reader closed the pipe, as in `onethrone check | head`."""


class EscapingStream:
    """A text stream that writes `printable` text to the stream that it wraps."""

    encoding = "utf-8"
    """It accepts any text, and escapes what the real stream cannot encode.  (click would bypass a stream whose
    encoding is "ascii", and write to its buffer.)"""

    def __init__(self, stream: TextIO, name: str) -> None:
        self.plain = stream
        self._name = name

    def write(self, text: str) -> int:
        parts = _MARK.split(masked(text)) if _RESET in text and self.plain.isatty() else [masked(text)]
        escaped = "".join(_SEQUENCES[part] if odd % 2 else printable(part) for odd, part in enumerate(parts))
        codec = self.plain.encoding or "utf-8"
        try:
            self.plain.write(escaped.encode(codec, "backslashreplace").decode(codec))
        except OSError as error:
            raise OutputLost(self.plain, self._name, error) from error
        return len(text)

    def writelines(self, lines: Iterable[str]) -> None:
        for line in lines:
            self.write(line)

    def flush(self) -> None:
        try:
            self.plain.flush()
        except OSError as error:
            raise OutputLost(self.plain, self._name, error) from error

    def __getattr__(self, name: str) -> Any:
        return getattr(self.plain, name)


@contextlib.contextmanager
def escaped_streams() -> Iterator[None]:
    """Replace standard output and standard error with `EscapingStream`s, during the block."""
    stdout, stderr = sys.stdout, sys.stderr
    sys.stdout = stdout and cast(TextIO, EscapingStream(stdout, "standard output"))
    sys.stderr = stderr and cast(TextIO, EscapingStream(stderr, "standard error"))
    try:
        yield
    finally:
        sys.stdout, sys.stderr = stdout, stderr


def plain(stream: TextIO) -> TextIO:
    """The real stream, for code that draws."""
    return stream.plain if isinstance(stream, EscapingStream) else stream
