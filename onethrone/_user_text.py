"""Turns the bytes of a file that somebody saved in an editor into text, and names what editors put into such files."""

from __future__ import annotations

import codecs
import errno
import io
import re

_SAVE_AS_UTF8 = 'save it as UTF-8, not as UTF-16 or Windows-1252 ("ANSI")'
_TYPOGRAPHIC_QUOTE = re.compile("[\u00ab\u00bb\u2018-\u201f]")
_INVISIBLE = re.compile("[\u00a0\u2000-\u200f\u202f\u2060\u3000\ufeff]")


def decode(data: bytes) -> str:
    r"""Decodes UTF-8, without its byte-order mark, and with "\n" for every line end.

    Raises OSError, so that callers report it like any other reason why a file cannot be read.

    >>> decode(b"\xef\xbb\xbfseed = 1\r\n")
    'seed = 1\n'
    """
    try:
        return io.TextIOWrapper(io.BytesIO(data), encoding="utf-8-sig").read()
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        where = f" (line {line})" if line > 1 else ""
        raise OSError(errno.EILSEQ, f"it is not valid UTF-8{where}; {_SAVE_AS_UTF8}") from None


def refuse_utf16(start: bytes) -> None:
    """Raises OSError if a file starts as UTF-16 does. This is for scripts and logs, which may hold any other bytes."""
    if start.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        raise OSError(errno.EILSEQ, f"it is not valid UTF-8; {_SAVE_AS_UTF8}")


def syntax_hint(text: str, line: int) -> str:
    """Returns a hint to append to a syntax error in this line, if it has a character that only looks right, or else "".

    >>> syntax_hint("seed = 1\\nname = “etcd”", 2)
    '; replace the typographic quote “ with a straight one'
    """
    failing = "".join(text.split("\n")[line - 1 : line])
    if "\0" in failing:
        return f"; it has null bytes, so {_SAVE_AS_UTF8}"
    if quote := _TYPOGRAPHIC_QUOTE.search(failing):
        return f"; replace the typographic quote {quote[0]} with a straight one"
    if space := _INVISIBLE.search(failing):
        name = "non-breaking space" if space[0] in "\u00a0\u202f" else "invisible character"
        return f"; replace the {name} (U+{ord(space[0]):04X}) in column {space.start() + 1} with a plain space"
    return ""
