"""Makes a script that was saved on Windows run on a host.

The kernel does not find `#!` behind a byte-order mark, and takes a carriage return for a part of the interpreter's
name. A shell takes it for a part of each line's last word. Any other file stays as it is, because the program that
reads it should see what it would see in production.
"""

from __future__ import annotations

import codecs
from pathlib import PurePath

FIRST_LINE_BYTES = 4096
"""How much of a file `is_from_windows` needs."""


def is_from_windows(name: str, start: bytes) -> bool:
    """Returns True if the file is a script whose first line has a byte-order mark or a Windows line end.

    Later lines do not count, because a script with Unix line ends may contain an archive.
    """
    first_line = start[:FIRST_LINE_BYTES].partition(b"\n")[0]
    is_script = first_line.removeprefix(codecs.BOM_UTF8).startswith(b"#!") or is_shell_name(name)
    return is_script and (first_line.startswith(codecs.BOM_UTF8) or first_line.endswith(b"\r"))


def is_shell_name(name: str) -> bool:
    """Returns True if the name is that of a shell script, which needs no `#!` line."""
    return PurePath(name).suffix.lower() in (".sh", ".bash")


def for_host(name: str, content: bytes) -> bytes:
    r"""Returns what a host gets for the file `name`.

    >>> for_host("run", b"#!/bin/sh\r\nexit\r\n"), for_host("redis.conf", b"port 1\r\n")
    (b'#!/bin/sh\nexit\n', b'port 1\r\n')
    """
    if is_from_windows(name, content):
        return content.removeprefix(codecs.BOM_UTF8).replace(b"\r\n", b"\n")
    return content
