"""The errors that Onethrone raises, and that your plug-in can raise.

The command line prints them without a traceback.  It exits with 254 after a `UsageError`, and with 255 after a
`HarnessError`.  A violated promise is never an error: it is a verdict.

Example:
    >>> from onethrone.errors import UsageError
    >>> print(UsageError("5 replicas need 5 hosts", where="replicas", remedy="Use --hosts lab:5."))
    replicas: 5 replicas need 5 hosts
      Use --hosts lab:5.
"""

from onethrone.harness import (
    ConnectionLost,
    ConnectionRefused,
    DeadlinePassed,
    HarnessError,
    HostError,
    UnusableHosts,
    UsageError,
    WaitTimeout,
)

__all__ = [
    "ConnectionLost",
    "ConnectionRefused",
    "DeadlinePassed",
    "HarnessError",
    "HostError",
    "UnusableHosts",
    "UsageError",
    "WaitTimeout",
]
