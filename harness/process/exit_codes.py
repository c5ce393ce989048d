"""The exit codes of every command, which are the same as Jepsen's. A campaign reads them from its child processes.

A command that gives no verdict uses them in the same sense: 0 for yes, 1 for no, and 2 for undecided.
"""

from __future__ import annotations

from onethrone.checker.results import Valid

PASSED, FAILED, INCONCLUSIVE = 0, 1, 2
WRONG_INPUT = 254
"""Wrong usage, a bad file, or unusable hosts: something that the user can fix."""
HARNESS_FAILED = 255

VERDICTS = (PASSED, FAILED, INCONCLUSIVE)
"""The exit codes of a command that reached a verdict."""

HOSTS_FAILED = "hosts_failed"
"""A key in the output of `--json`. It is true if the command ended because a host was unreachable or unusable."""

HELP = "Exit codes: 0 passed, 1 failed, 2 inconclusive, 254 bad usage or input, 255 Onethrone itself failed."


def for_verdict(valid: Valid, *, failed: bool = False) -> int:
    """Returns the exit code for a verdict.

    `failed` means that Onethrone itself did not finish. The code is then 255, unless a guarantee was violated.
    """
    if failed and valid is not False:
        return HARNESS_FAILED
    return {True: PASSED, False: FAILED, "unknown": INCONCLUSIVE}[valid]
