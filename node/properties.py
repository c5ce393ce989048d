"""Files of Java properties, and the values in them, read as the JDK reads them.

`read(path)` follows java.util.Properties.load (JDK 17) to the letter, except that it skips a byte-order mark.
The rules that people trip over:

1.  The bytes are Latin-1.  `\\uXXXX` is a UTF-16 unit, `\\t \\n \\r \\f` are control characters, and any other escaped
    character stands for itself: `h\\:2888` is `h:2888`.
2.  A key ends at the first unescaped `=`, `:` or white space.  `tickTime 2000` and `tickTime : 2000` set tickTime; a
    line without a separator is a key with an empty value.
3.  A line whose first character that is not white space is `#` or `!` is a comment.
4.  An odd number of backslashes at the end of a line joins it to the next, whose leading white space is dropped.
5.  White space at the end of a value belongs to it.  Of several lines with one key, the last counts.

Example: `server.1 = zk1\\:2888\\:38\\` and `   88` give the key "server.1" and the value "zk1:2888:3888".

Numbers follow Integer.parseInt and Long.parseLong (a sign, digits of any script, no white space), lists follow
String.split (empty parts at the end do not count).
"""

from __future__ import annotations

import bisect
import codecs
import re
import unicodedata
from typing import Dict, Iterator, List, NamedTuple, Optional, Tuple

MAX_BYTES = 1 << 20
"""Maximum size of a file: the path may name a device without end."""

INT, LONG = 31, 63
"""Bits of the largest value of an int and of a long."""

_ESCAPES = {"t": "\t", "r": "\r", "n": "\n", "f": "\f"}
_WHITE = " \t\f"
_PHYSICAL_LINE = re.compile(r"[ \t\f]*([^\r\n]*)(?:\r\n|\r|\n)?")
_TRIMMED = "".join(map(chr, range(33)))


class ConfigError(Exception):
    """An invalid configuration, with its location, `problem` and `remedy`. `line` is 0 for the file as a whole."""

    def __init__(self, file: str, line: int, key: str, problem: str, remedy: str) -> None:
        location = printable(file) + (":%d" % line if line else "") + (": " + printable(key) if key else "")
        super().__init__("%s: %s; %s" % (location, problem, remedy))
        self.file, self.line, self.key, self.problem, self.remedy = file, line, key, problem, remedy


class Property(NamedTuple):
    """One key and its value.  `key` and `value` are as the JDK gives them; `line` is where the property begins."""

    file: str
    line: int
    key: str
    value: str

    @property
    def trimmed(self) -> str:
        """The value without white space around it."""
        return trim(self.value)

    def error(self, problem: str, remedy: str) -> ConfigError:
        """Returns a ConfigError that points to this property's file, line and key."""
        return ConfigError(self.file, self.line, self.key, problem, remedy)

    def number(self, bits: int = INT) -> int:
        """Returns the value as a Java int, or as a long if `bits` is `LONG`. Raises ConfigError if it is not one."""
        value = number(self.trimmed, bits)
        if value is None:
            limits = "from -2^%d to 2^%d-1" % (bits, bits)
            raise self.error("%s is not a whole number %s" % (quoted(self.trimmed), limits), "correct the value")
        return value

    def flag(self) -> bool:
        """Returns the value as a boolean. Raises ConfigError unless it is "true" or "false", in any case."""
        value = self.trimmed.upper()  # equalsIgnoreCase
        if value not in ("TRUE", "FALSE"):
            raise self.error("%s is neither true nor false" % quoted(self.trimmed), "write true or false")
        return value == "TRUE"


def read(path: str) -> Dict[str, Property]:
    """Returns the properties of a file by key. Raises ConfigError if the file is unreadable, too large or malformed."""
    try:
        with open(path, "rb") as file:
            data = file.read(MAX_BYTES + 1)
    except OSError as error:
        raise ConfigError(path, 0, "", error.strerror or str(error), "give the path of a readable zoo.cfg") from None
    except ValueError:
        raise ConfigError(path, 0, "", "this is not a valid path", "give the path of a readable zoo.cfg") from None
    if len(data) > MAX_BYTES:
        raise ConfigError(
            path, 0, "", "the file is larger than %d bytes" % MAX_BYTES, "give the path of a readable zoo.cfg"
        )
    # The JDK would take a byte-order mark for the start of the first key, and so lose that setting.
    return {entry.key: entry for entry in parse(data.removeprefix(codecs.BOM_UTF8), path)}


def parse(data: bytes, path: str) -> Iterator[Property]:
    """Yields each property in the contents of a file, in order. `path` is only used to name the location."""
    for line, text in _logical_lines(data.decode("latin-1")):
        end, start = _separate(text)
        parts = []
        for part in (text[:end], text[start:]):
            try:
                parts.append(_unescape(part))
            except ValueError:
                problem = r"a \u in %s is not followed by four hexadecimal digits" % quoted(text)
                raise ConfigError(path, line, "", problem, r"write \\ for a backslash") from None
        yield Property(path, line, *parts)


def _logical_lines(text: str) -> Iterator[Tuple[int, str]]:
    """Yields (line number, text) for each line, joining continuations and skipping comments and blanks (LineReader)."""
    starts = [0] + [match.end() for match in re.finditer(r"\r\n|\r|\n", text)]
    at = 0
    while at < len(text):
        first, at, line = _logical_line(text, at)
        if line is not None:
            yield bisect.bisect_right(starts, first), line


def _logical_line(text: str, at: int) -> Tuple[int, int, Optional[str]]:
    """Reads the line at offset `at` with its continuations. Returns its start, end and text (None if blank or a
    comment).
    """
    line, first, end = "", at, at
    while True:
        match = _PHYSICAL_LINE.match(text, end)
        assert match is not None
        part, end = match[1], match.end()
        if not line:
            if part[:1] in ("", "#", "!"):
                return first, end, None
            first = match.start(1)
        line += part
        if (len(part) - len(part.rstrip("\\"))) % 2 == 0:
            return first, end, line
        line = line[:-1]
        if match.end(1) + 1 >= len(text):  # nothing follows that it could be joined to
            return first, end, line


def _separate(text: str) -> Tuple[int, int]:
    """Returns the offsets in a line at which the key ends and the value starts (Properties.load0)."""
    end, separated = 0, False
    while end < len(text) and text[end] not in "=:" + _WHITE:
        end += 2 if text[end] == "\\" else 1
    end = min(end, len(text))
    start = end
    while start < len(text) and (text[start] in _WHITE or (not separated and text[start] in "=:")):
        separated = separated or text[start] in "=:"
        start += 1
    return end, start


def _unescape(text: str) -> str:
    """Replaces Java's backslash escapes with their characters. Raises ValueError for a malformed Unicode escape."""
    if "\\" not in text:
        return text
    result: List[str] = []
    at = 0
    while at < len(text):
        c = text[at]
        at += 1
        if c == "\\" and at < len(text):
            c = text[at]
            at += 1
            if c == "u":
                if not re.fullmatch("[0-9a-fA-F]{4}", text[at : at + 4]):
                    raise ValueError
                c = chr(int(text[at : at + 4], 16))
                at += 4
            else:
                c = _ESCAPES.get(c, c)
        result.append(c)
    return "".join(result).encode("utf-16-le", "surrogatepass").decode("utf-16-le", "replace")


# ---- values ----------------------------------------------------------------------------------------------------------


def trim(text: str) -> str:
    """Removes spaces and control characters (up to U+0020) from both ends, like Java's String.trim."""
    return text.strip(_TRIMMED)


def split(text: str, separator: str) -> List[str]:
    """Splits text like Java's String.split: trailing empty parts are dropped, but empty text gives one part."""
    parts = text.split(separator)
    while parts and not parts[-1] and text:
        parts.pop()
    return parts


def number(text: str, bits: int) -> Optional[int]:
    """Parses text like Integer.parseInt (`bits` is 31) or Long.parseLong (63). None if invalid or out of range."""
    negative = text[:1] == "-"
    digits = text[1:] if text[:1] in ("-", "+") else text
    # Java reads UTF-16 units one at a time, so it rejects digits above U+FFFF.
    values = [unicodedata.decimal(c, -1) if c <= "\uffff" else -1 for c in digits]
    if not values or min(values) < 0:
        return None
    value = 0
    for digit in values:
        value = 10 * value + digit
        if value > (1 << bits) - (0 if negative else 1):
            return None
    return -value if negative else value


def escaped(value: str) -> str:
    """Returns a value as ASCII for a properties file, with Unicode escapes for spaces, backslashes and non-ASCII."""
    data = value.encode("utf-16-be", "surrogatepass")
    units = [data[at] << 8 | data[at + 1] for at in range(0, len(data), 2)]
    return "".join(chr(unit) if 33 <= unit <= 126 and unit != 92 else "\\u%04x" % unit for unit in units)


def quoted(text: str) -> str:
    """Returns the text in quotation marks for an error message, escaped and shortened to 80 characters."""
    return repr(text if len(text) <= 80 else text[:77] + "...")


def printable(text: str) -> str:
    """Returns the text unchanged if it is printable, and otherwise escaped and shortened."""
    return text if text.isprintable() else quoted(text)[1:-1]
