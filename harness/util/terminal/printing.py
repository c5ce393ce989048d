"""Makes it safe for commands to print untrusted text on standard output and standard error.

Text from hosts and files may contain characters that a terminal obeys, such as escape sequences or marks that reverse
the direction of writing. The rules:

1.  `EscapingStream` replaces both streams while a command runs, so no output bypasses it. It writes such characters as
    `\\u001b`, as JSON does, and masks secrets (`masking`). Code that needs its own escape sequences writes to
    `unwrapped(stream)`, and must escape untrusted text with `printable`. `colored` marks its text with Unicode
    noncharacters, which only the stream turns into escape sequences.
2.  A stream that cannot be written to raises `OutputLost`, which names the stream. That error has no `errno`, so that
    it is not mistaken for a pipe that broke elsewhere in the program.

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

from onethrone.harness.util.masking import masked

_HARMLESS = "\n\t"
"""Characters that move the cursor, and do no harm."""
_COLORS: dict[bool | str, str] = {True: "\ufdd0", False: "\ufdd1", "unknown": "\ufdd2"}
_RESET = "\ufdd3"
_SEQUENCES = {"\ufdd0": "\x1b[1;32m", "\ufdd1": "\x1b[1;31m", "\ufdd2": "\x1b[1;33m", _RESET: "\x1b[0m"}
_MARK = re.compile(f"([{''.join(_SEQUENCES)}])")


def printable(text: str) -> str:
    """Returns the text with control and invisible characters escaped, except for newlines and tabs."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() or c in _HARMLESS else _escape(c) for c in text)


def _escape(character: str) -> str:
    """Returns the JSON-style Unicode escape of a character, as a surrogate pair if necessary."""
    units = character.encode("utf-16-be", "surrogatepass").hex()
    return "".join(f"\\u{units[at : at + 4]}" for at in range(0, len(units), 4))


def colored(text: str, valid: bool | str) -> str:
    """Marks the text as green, red or yellow, for a `valid` of True, False or "unknown".

    Returns the text unchanged if standard output is not a color terminal, or if NO_COLOR is set.
    """
    stream = sys.stdout
    if not (isinstance(stream, EscapingStream) and stream.isatty()) or os.environ.get("NO_COLOR"):
        return text
    start = _COLORS.get(valid, _COLORS["unknown"])
    return text if os.environ.get("TERM", "dumb") in ("", "dumb") else f"{start}{text}{_RESET}"


Row = tuple[str, str | Iterable[str]]
"""A label, and its text of one line or several."""


def with_rows(headline: str, rows: Iterable[Row]) -> str:
    """Formats a command's final summary: a headline with labeled rows below it. Rows without text are left out."""
    lines = [headline]
    for label, texts in rows:
        row_lines = filter(None, [texts] if isinstance(texts, str) else texts)
        lines += [f"  {'' if number else label:<10}  {text}" for number, text in enumerate(row_lines)]
    return "\n".join(lines)


class OutputLost(OSError):
    """Standard output or standard error cannot be written to."""

    def __init__(self, stream: TextIO, name: str, error: OSError) -> None:
        super().__init__(f"{name}: {(error.strerror or str(error)).lower()}")
        self.stream = stream
        self.reader_gone = isinstance(error, BrokenPipeError)
        """The reader closed the pipe, as in `onethrone check | head`."""


class EscapingStream:
    """Wraps a text stream, and masks secrets and escapes control characters in everything written to it."""

    encoding = "utf-8"
    """It accepts any text, and escapes what the real stream cannot encode.  (click would bypass a stream whose
    encoding is "ascii", and write to its buffer.)"""

    def __init__(self, stream: TextIO, name: str) -> None:
        self.plain = stream
        self._name = name

    def write(self, text: str) -> int:
        """Writes the text, masked and escaped, and returns its original length. Raises OutputLost."""
        parts = _MARK.split(masked(text)) if _RESET in text and self.plain.isatty() else [masked(text)]
        # `split` puts the color marks at the odd indexes.
        escaped = "".join(_SEQUENCES[part] if index % 2 else printable(part) for index, part in enumerate(parts))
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
        """Flushes the wrapped stream. Raises OutputLost."""
        try:
            self.plain.flush()
        except OSError as error:
            raise OutputLost(self.plain, self._name, error) from error

    def __getattr__(self, name: str) -> Any:
        return getattr(self.plain, name)


@contextlib.contextmanager
def escaped_streams() -> Iterator[None]:
    """Wraps standard output and standard error in `EscapingStream`s during the block."""
    stdout, stderr = sys.stdout, sys.stderr
    sys.stdout = stdout and cast(TextIO, EscapingStream(stdout, "standard output"))
    sys.stderr = stderr and cast(TextIO, EscapingStream(stderr, "standard error"))
    try:
        yield
    finally:
        sys.stdout, sys.stderr = stdout, stderr


def unwrapped(stream: TextIO) -> TextIO:
    """Returns the real stream behind an `EscapingStream`, for code that writes its own escape sequences."""
    return stream.plain if isinstance(stream, EscapingStream) else stream
