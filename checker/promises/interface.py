"""The interface of a promise: it declares which ops it needs, is fed only those, and returns a result."""

from __future__ import annotations

from typing import Final, Protocol, TypeGuard

from onethrone.checker.history import Op
from onethrone.checker.results import Result

ALL_STATES: Final = "all"
"""Every `state` report."""
LEADER_STATES: Final = "leader"
"""Reports with role LEADING, and the same host's next `state`, `started` or `stopped`."""
DURABLE_CHANGES: Final = "durable"
"""A host's first `state` after any other report, and each whose epochs or vote differ from the previous one."""
CLUSTER_CHANGES: Final = "cluster"
"""Reports that may change who leads, or that arrive when a bound has to be checked."""


class Promise(Protocol):
    """Checks one promise over one history, as a Jepsen checker does.

    Every promise is a `SortedOpsPromise`, except for `durability` and `linearizable-reads`, which are about clients.
    """

    name: str
    """One of `checker.catalog.PROMISE_NAMES`."""

    def finish(self) -> Result:
        """Returns the result.  Call it once, after the last op."""


class SortedOpsPromise(Promise, Protocol):
    """A promise about the ops of servers, nemesis and controller, which it receives sorted by time.

    It may read the `ClusterState`, which has already been updated with the op.
    """

    op_types: tuple[type, ...]
    """The types of the op values that it needs; `schema.SORTED_TYPES` for a promise with a time bound."""
    state_filter: str
    """Which `state` reports it needs: one of the four constants above."""

    def feed(self, op: Op) -> None:
        """Processes the next op, whose value is parsed."""


def is_sorted_ops_promise(promise: Promise) -> TypeGuard[SortedOpsPromise]:
    """Whether the promise is a `SortedOpsPromise`.  `isinstance` on the protocol would cost 0.5 ms a history."""
    return hasattr(promise, "op_types")
