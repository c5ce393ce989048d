"""Reads a server's output after an unrequested exit, to find the cause and whether the system exits so by design.

A server's definition lists its intentional exits as `exits`: [{"status": 3, "line": "lost quorum", "faults": [...]}].
An entry matches if the status is the same and the end of the output contains the text. Either field may be null. The
checker decides whether a fault permitted the exit.
"""

from __future__ import annotations

import os
import re
from typing import Any

from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.server.error_lines import first_error

TAIL_BYTES = 256 << 10
"""How much of the output is searched for a panic. A Go program prints the stack of each goroutine after that line."""
MATCHED_LINES = 50
"""How many of the last lines are searched for the text of an intentional exit, besides the panic line."""
SEARCHED_LINES = 1000
"""How many of the last lines are searched for an error. The search delays the report of the exit."""
QUOTED_LINES, QUOTED_CHARS = 4, 300
OUR_PREFIX = "onethrone> "
"""Begins the lines that our wrappers add to the output."""
_SAYS_NOTHING = re.compile(r"Aborted|Segmentation fault|\s+at \S|\s+\.\.\. \d+ (more|common frames)")
"""What a shell prints after the last line of its child, and the stack that Java or Node prints after an exception."""
_PANIC = re.compile(r"""panic: |fatal error: |Exception in thread |thread '.*panicked at |(#\s+)?SIG[A-Z]+[: ]""")


def inspect(definition: dict[str, Any], code: int, offset: int) -> dict[str, Any]:
    """Returns the non-empty fields `last_lines` and `permitted_by` for the event `stopped`.

    `last_lines` starts with the line that most likely explains the exit. `permitted_by` lists the fault types under
    which the system makes this exit by design. `code` is negative for a signal. The process's output begins at byte
    `offset`.
    """
    lines = _tail(definition["stdout"], offset)
    cause = [_cause(lines)] if lines else []
    ending = "\n".join([*filter(_PANIC.match, cause), *lines[-MATCHED_LINES:]])
    status = code if code >= 0 else 128 - code  # as a shell reports death by a signal
    fault_types = {
        fault_type
        for design in definition.get("exits", [])
        if design.get("status") in (None, status) and (design.get("line") or "") in ending
        for fault_type in design["faults"]
    }
    fields = {"last_lines": [line[:QUOTED_CHARS] for line in _quote(cause, lines)], "permitted_by": sorted(fault_types)}
    return {name: value for name, value in fields.items() if value}


def quoted_lines(lines: list[str]) -> list[str]:
    """Returns the lines to quote for an exit, untruncated, given a process's output. It must not be empty."""
    return _quote([_cause(lines)], lines)


def _quote(cause: list[str], lines: list[str]) -> list[str]:
    """Returns the line in `cause`, if any, and the last few other lines."""
    return [*cause, *(line for line in lines[-QUOTED_LINES:] if line not in cause)]


def _cause(lines: list[str]) -> str:
    """Returns the line that most likely explains an exit: a panic, the first of the final errors, or the last line."""
    if panics := [line for line in lines if _PANIC.match(line)]:
        return panics[-1]
    messages = [line for line in lines if not _SAYS_NOTHING.match(line)]
    return first_error(lines[-SEARCHED_LINES:]) or (messages or lines)[-1]


def has_panic(fields: dict[str, Any]) -> bool:
    """Returns True if the lines in a result of `inspect` show a panic, an uncaught exception or a fatal signal."""
    return any(_PANIC.match(line) for line in fields.get("last_lines", ()))


def last_lines(definition: dict[str, Any], offset: int) -> list[str]:
    """Returns the last MATCHED_LINES lines that the server wrote to its stdout file after byte `offset`."""
    return _tail(definition["stdout"], offset)[-MATCHED_LINES:]


def _tail(path: str, offset: int) -> list[str]:
    """Returns the non-blank lines after byte `offset` in the file's last TAIL_BYTES, without our wrappers' lines."""
    try:
        with open(path, "rb") as output:
            output.seek(max(offset, output.seek(0, os.SEEK_END) - TAIL_BYTES))
            text = output.read(TAIL_BYTES).decode("utf-8", "replace")
    except OSError:  # the exit is reported all the same
        return []
    return [line.rstrip() for line in text.splitlines() if line.strip() and not line.startswith(OUR_PREFIX)]


def check(designs: object) -> None:
    """Raises Refused unless `designs` is a valid value for `exits` in a server's definition."""
    if not isinstance(designs, list) or not all(map(_is_valid_exit, designs)):
        raise Refused("server: exits: must be a list of objects with faults, and a status or a line")


def _is_valid_exit(design: object) -> bool:
    """Returns True if this is a valid entry of `exits`: an object with a list of `faults` and an optional `line`."""
    if not isinstance(design, dict) or not isinstance(design.get("faults"), list):
        return False
    return all(isinstance(text, str) for text in [design.get("line") or "", *design["faults"]])
