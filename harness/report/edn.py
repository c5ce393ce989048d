"""Converts a history to Jepsen's `history.edn` format: one map per line, with client ops in the form Knossos needs.

    {"index":8,"time":600000000,"process":0,"type":"invoke","f":"create","value":1,"server":"n2"}
    {:index 8, :time 600000000, :process 0, :type :invoke, :f :write, :value [1 1], :server "n2"}

The rules:

1.  Each op becomes one line, in the history's order. Names become keywords: `:type`, `:f`, map keys, and processes
    other than clients (`:n3`, `:controller`). A name that is not a valid EDN keyword becomes a string.
2.  As in Jepsen, a client operation with an unknown outcome is `:info`, and its process is never used again.
3.  Each key is a register, and a value is `[key value]`, as in `jepsen.independent`. A `create` is a `:write`. A read
    that did not find its key returns `:absent`: Knossos takes nil for "unknown", and would accept a stale read.
4.  As in Jepsen, all nemesis ops are `:info`, and `:f` says whether a fault begins or ends (`:start-partition`,
    `:stop-partition`). The op's original type is kept in `:reported`.
5.  Custom operations have a namespace: `:own/read` is not our `:read`. The ops of plug-ins' clients keep their
    names, because they are not operations on a register.

All other names and values are as described in `docs/history.md`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Any

from onethrone.checker.history import History, HistoryError, Op
from onethrone.checker.history.custom import PREFIX, is_custom
from onethrone.harness.results.recorder import LEVELS_MAX, nests_too_deep

_KEYWORD = re.compile(r"[A-Za-z*!_?$%&=<>][A-Za-z0-9*!_?$%&=<>.+-]*")
"""Matches the names that every EDN reader accepts as a keyword. EDN allows a few more, with special rules."""
_ESCAPED = re.compile(r'["\\\x00-\x1f\x7f-\x9f\u200e\u200f\u2028-\u202e\u2066-\u2069]')
_SHORT = {'"': '\\"', "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t"}
_CONSTANTS = {None: "nil", True: "true", False: "false"}
_LONG_MAX, _LONG_MIN = 2**63 - 1, -(2**63)


def checked_ops(history: History) -> Iterator[Op]:
    """Yields the ops of a history. Raises HistoryError if it is empty, or if an op is nested too deeply."""
    op = None
    for line, op in enumerate(history, 1):
        if nests_too_deep(op.value) or nests_too_deep(op.more):
            raise HistoryError(history.path, line, f"the op is nested more than {LEVELS_MAX} levels deep")
        yield op
    if op is None:
        raise HistoryError(history.path, None, "the history has no ops")


def edn(ops: Iterable[Op]) -> Iterator[str]:
    """Yields one line of EDN for each op, including the newline."""
    for op in ops:
        yield _line(op)


def _line(op: Op) -> str:
    """Returns the op as one EDN map, followed by a newline."""
    kind, f, shown = op.type, op.f, value(op.value)
    reported = ""
    if op.process == "nemesis":
        step = op.value.get("step", "start") if isinstance(op.value, dict) else "start"
        kind, f, reported = "info", f"{step}-{f}", f", :reported :{op.type}"
    elif isinstance(op.process, int) and f == "create":
        f, shown = "write", f"[{shown} {shown}]"
    elif isinstance(op.process, int) and f == "read":
        shown = _read_value(op)
    name = _own_keyword(f) if is_custom(op) else keyword(f)
    parts = [
        f"{{:index {op.index}, :time {op.time}, :process {_process(op.process)}, :type :{kind}, :f {name}, "
        f":value {shown}{reported}"
    ]
    if op.host_time is not None:
        parts.append(f":host_time {op.host_time}")
    if op.time_error is not None:
        parts.append(f":time_error {op.time_error}")
    if op.server is not None:
        parts.append(f":server {string(op.server)}")
    if op.via is not None:
        parts.append(f":via {string(op.via)}")
    if op.error is not None:
        parts.append(f":error {string(op.error)}")
    if op.more:
        parts.extend(f"{keyword(name)} {value(item)}" for name, item in op.more.items() if name != "reported")
    return ", ".join(parts) + "}\n"


def _own_keyword(f: str) -> str:
    """Returns a custom operation's name as a keyword such as `:own/read`, or as a string if that is invalid."""
    name = keyword(f.removeprefix(PREFIX))
    return f":own/{name[1:]}" if name.startswith(":") else string(f)


def _read_value(op: Op) -> str:
    """Returns a read's value as `[key result]`, with `:absent` if a successful read found nothing.

    In our history, only the `ok` op of a read has to be a pair. Other ops may have just the key.
    """
    key, result = op.value if isinstance(op.value, list) and len(op.value) == 2 else (op.value, None)
    return f"[{value(key)} {':absent' if op.type == 'ok' and result is None else value(result)}]"


def _process(process: int | str) -> str:
    """Returns an op's process as EDN: a number for a client, and otherwise a keyword."""
    return str(process) if isinstance(process, int) else keyword(process)


def value(item: Any) -> str:
    """Returns a JSON value as EDN."""
    if isinstance(item, str):
        return string(item)
    if isinstance(item, dict):
        return "{" + ", ".join(f"{keyword(name)} {value(member)}" for name, member in item.items()) + "}"
    if isinstance(item, list):
        return "[" + " ".join(map(value, item)) + "]"
    if isinstance(item, int) and not _LONG_MIN <= item <= _LONG_MAX:
        return f"{item}N"
    return _CONSTANTS[item] if item is None or isinstance(item, bool) else repr(item)


def keyword(word: str) -> str:
    """Returns `:word`, or an EDN string if the word is not a valid keyword."""
    return f":{word}" if _KEYWORD.fullmatch(word) else string(word)


def string(text: str) -> str:
    """Returns the text as a quoted and escaped EDN string."""
    return f'"{_ESCAPED.sub(_escape, text)}"'


def _escape(match: re.Match[str]) -> str:
    """Returns the EDN escape sequence for the matched character."""
    return _SHORT.get(match[0]) or f"\\u{ord(match[0]):04x}"
