"""Looks up the requests that were sent to the user's applications (docs/history.md, "Applications").

An *application* is the user's own code: an HTTP service, or a long-running client program. It may discover, pool and
retry as it likes, so its requests say nothing about which server was leader. They have their own names (`f`), which the
cluster's guarantees ignore, and `Op.via` names the application:

    app-write   writes one unique integer
    app-read    a request that changes nothing, for an application that is only checked for downtime
    app-list    lists all values after the faults are healed. The value of its `ok` is a `FinalList`

    {"process":2000000,"type":"invoke","f":"app-write","value":700000017,"via":"api"}
    {"process":2000000,"type":"info","f":"app-write","value":700000017,"via":"api","error":"HTTP 503"}
"""

from __future__ import annotations

from typing import Final, NamedTuple

import msgspec

from onethrone.checker.facts import clients
from onethrone.checker.facts.intervals import Intervals
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.facts.writes import Attempt, paired
from onethrone.checker.history import Op
from onethrone.checker.model.schema import InvalidValue
from onethrone.plugins.applications.checker.ops import APPLICATION_LIST, APPLICATION_READ, APPLICATION_WRITE

FIRST_PROCESS: Final = 2_000_000
"""The process number of the first request to an application. Built-in and custom clients have lower numbers."""
NOT_SENT: Final = "not sent, because Onethrone could not reach the host: "
"""The start of the error of a request that never reached its application, and so proves nothing about it."""


class _ListValue(msgspec.Struct):
    """The value of an `app-list` that succeeded, as the history stores it."""

    values: list[tuple[int, int]]
    """The listed values as inclusive ranges."""
    repeats: list[int] = []


class FinalList(NamedTuple):
    """The values that an application listed at the end of the run, once its answer had stopped changing."""

    answer: Op
    values: Intervals
    repeats: list[int]
    """The values that were listed more than once."""


@derived
def requests(table: Table, name: str) -> list[Attempt]:
    """Returns the writes and reads that were sent to an application, sorted by their start."""
    by_name = clients.by_name(table)
    ops = clients.merged(by_name.get(f, []) for f in (APPLICATION_WRITE, APPLICATION_READ))
    return sorted(paired(op for op in ops if op.via == name), key=lambda request: request.invoke.time)


def list_attempts(table: Table, name: str) -> list[Op]:
    """Returns the outcome of each attempt to list an application's values, in history order."""
    return [op for op in clients.by_name(table).get(APPLICATION_LIST, ()) if op.via == name and op.type != "invoke"]


def final_list(table: Table, name: str) -> FinalList | None:
    """Returns the stored values that an application listed at the end of the run.

    Returns None if the last attempt to list them failed, was never made, or was followed by another request. Raises
    InvalidValue if the op is malformed.
    """
    attempts = list_attempts(table, name)
    if not attempts or attempts[-1].type != "ok":
        return None
    answer = attempts[-1]
    if any(request.invoke.index > answer.index for request in requests(table, name)[-1:]):
        return None  # it is from a live cluster's checkpoint, after which the traffic went on
    try:
        listed = msgspec.convert(answer.value, _ListValue)
    except msgspec.ValidationError as error:
        raise InvalidValue(f"the value of {APPLICATION_LIST!r} is invalid: {error}", answer.index) from None
    return FinalList(answer, Intervals((first, last + 1) for first, last in listed.values), listed.repeats)
