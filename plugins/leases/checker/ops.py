"""The values of the ops that a lease test adds (checker/ops.md)."""

from __future__ import annotations

from typing import Annotated

import msgspec

from onethrone.checker.history import Op
from onethrone.checker.model.op_types import OpType
from onethrone.checker.model.schema import Count, InvalidValue, RunOp
from onethrone.checker.model.units import SECONDS_MAX

Duration = Annotated[int, msgspec.Meta(ge=0, le=SECONDS_MAX * 10**9)]
"""A length of time in nanoseconds."""


class WorkReport(msgspec.Struct, gc=False):
    """The value of `act`: a candidate did the leader's work once, at most `window_ns` before the op's time.

    The op's `time_error` widens that window on both sides.
    """

    window_ns: Duration = 0
    token: int | None = None
    """The fencing token that the candidate used."""
    folded: Count = 0
    """How many ACT lines since the host's previous `act` op were collapsed into this op. All have the same token."""
    gap_ns: Duration = 0
    """The longest window of any collapsed line. The candidate worked at least once in any period twice as long."""
    unread_ns: Duration = 40_000_000
    """How long this op's own line may have waited before it was read. The default is two rounds of a timely reader."""


class Lead(msgspec.Struct, gc=False):
    """The value of `lead`: a candidate begins a new leadership."""

    token: int | None = None


class Want(msgspec.Struct, gc=False):
    """The value of `want`: a candidate begins to compete, at most `window_ns` before the op's time."""

    window_ns: Duration = 0


class SessionLocks(msgspec.Struct):
    """The value of `session-locks`: what the lock service said when it was asked for locks that end with a session."""

    held: bool | None
    """Whether it had granted such a lock while a candidate worked as leader. None if it never answered."""


SESSION_LOCKS = OpType("session-locks", SessionLocks)


class LockOwners(msgspec.Struct, gc=False):
    """The value of `locks`: what a server of the lock service answered, by the op's time, about who holds its locks.

    Nothing had changed since the previous such op until `window_ns` before this one. An op without changes only says
    that much.
    """

    changes: dict[str, str | None] = {}
    """The new owner of each key that has changed, or None if nobody holds it any more."""
    window_ns: Duration = 0
    expired: list[str] = []
    """The keys in `changes` whose previous owner's time had certainly run out."""
    replies_to: list[str] = []
    """The candidates whose replies were held back until after this op's time."""
    is_sampled: bool = False
    """True if replies may have passed unseen since the previous op, so that a brief owner may be missing."""


def check_sender(op: Op, _value: object, run: RunOp) -> None:
    """Raises InvalidValue if one of these ops comes from a server of the lock service."""
    if run.ensemble[str(op.process)].role != "candidate":
        raise InvalidValue(f"{op.process} reports {op.f!r}, but it is not a candidate in the run's ensemble")
