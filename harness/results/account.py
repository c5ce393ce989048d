"""Replays the checker's account of time (`checker.time_account`), for readers that describe a run."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import Op, ordered
from onethrone.checker.parsing import parse_value
from onethrone.checker.schema import InvalidValue, RunOp, ServiceExit
from onethrone.checker.time_account import TimeAccount


def replay_account(history: Iterable[Op], *, skip_malformed: bool = False) -> Iterator[tuple[Op, TimeAccount]]:
    """Yields each op but the clients', unchanged and in the order of time, with the account that has just applied it.

    The history has one group (`harness.results.groups`).  The account records outages and elections, and is left open.

    Raises:
        InvalidValue: The run's op is malformed, or any op unless `skip_malformed` is set.
    """
    account: TimeAccount | None = None
    for op in ordered(op for op in history if not isinstance(op.process, int)):
        parsed = replace(op)
        try:
            is_typed = parse_value(parsed, account.cluster.run if account else None)
        except InvalidValue:
            if account and skip_malformed:
                continue
            raise
        if account is None and isinstance(parsed.value, RunOp):
            account = TimeAccount(ClusterState(parsed.value), record=True)
        elif account and is_typed and not isinstance(parsed.value, ServiceExit):
            account.cluster.feed(parsed)
            account.feed(parsed)
        if account:
            yield op, account
