"""The errors that Onethrone raises, and that your plug-in can raise.

The command line prints them without a traceback. It exits with 254 after a `UsageError`, and with 255 after a
`HarnessError`. A violated guarantee is normally a result, not an error. Only a live `Cluster` raises
`GuaranteeViolated`, so that your test fails.

Example:
    >>> from onethrone.errors import UsageError
    >>> print(UsageError("5 replicas need 5 hosts", where="replicas", remedy="Use --hosts lab:5."))
    replicas: 5 replicas need 5 hosts
      Use --hosts lab:5.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from onethrone.harness import (
    ConnectionLost,
    ConnectionRefused,
    DeadlinePassed,
    HarnessError,
    HostError,
    RunWarning,
    UnusableHosts,
    UsageError,
    WaitTimeout,
)

if TYPE_CHECKING:
    from onethrone.api import Run, Violation

__all__ = [
    "ConnectionLost",
    "ConnectionRefused",
    "DeadlinePassed",
    "GuaranteeViolated",
    "HarnessError",
    "HostError",
    "InconclusiveWarning",
    "RunWarning",
    "UnusableHosts",
    "UsageError",
    "WaitTimeout",
]


class GuaranteeViolated(AssertionError):
    """A live cluster violated a guarantee. The message explains what happened, and how to repeat the run.

    Args:
        message: What happened.
        run: The finished run, or the run so far, that contains the violations.
        violations: The violations that the cluster has not already raised.
    """

    def __init__(self, message: str, run: Run, violations: Sequence[Violation]) -> None:
        super().__init__(message)
        self.run = run
        self.violations = list(violations)

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (self.args[0], self.run, self.violations)


class InconclusiveWarning(UserWarning):
    """Onethrone could not determine whether the guarantees held during a test or a `with Cluster(...)` block."""


for _name in __all__:  # tracebacks then show the name under which you can import the error
    globals()[_name].__module__ = __name__
