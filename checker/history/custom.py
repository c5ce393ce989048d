"""The ops of your own code: notes, and the operations of your tests and clients (docs/history.md, "Custom ops").

    {"process":"controller","type":"info","f":"note","value":{"text":"the client reconnects"}}
    {"process":1000000,"type":"invoke","f":"own:read","value":"k"}

The file has a prefix before the `f` of your operation, so no checker can mistake your `read` or `end` for ours.  Your
promises get the op without that prefix:

>>> (op,) = unprefixed([Op(7, 100, FIRST_PROCESS, "ok", "own:read", "v")])
>>> op.f, op.custom
('read', True)
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import ClassVar

import msgspec

from onethrone.checker.history.op import Op

PREFIX = "own:"
NOTE = "note"
FIRST_PROCESS = 1_000_000
"""The number of your first client process.  Ours count from 0."""


class _CustomOp(Op, gc=False):
    custom: ClassVar[bool] = True


_CustomOp.__name__ = "Op"


def is_custom(op: Op) -> bool:
    """Whether an op, as the file has it, belongs to one of your operations."""
    return type(op.process) is int and op.f.startswith(PREFIX)


def note_text(op: Op) -> str | None:
    """The text of a note; None for any other op."""
    if op.f != NOTE or op.process != "controller":
        return None
    return str(op.value.get("text", "")) if isinstance(op.value, dict) else ""


def unprefixed(ops: Iterable[Op]) -> Iterator[Op]:
    """Yields the ops as your code sees them: your operations have the `f` that you gave them, and `custom` is true."""
    for op in ops:
        if is_custom(op):
            custom = _CustomOp(*msgspec.structs.astuple(op))
            custom.f = op.f.removeprefix(PREFIX)
            yield custom
        else:
            yield op
