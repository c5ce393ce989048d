"""The exit codes of every command, which are Jepsen's; a campaign reads those of its children.

A command whose question is not a verdict keeps to the same order: 0 yes, 1 no, 2 nobody knows.
"""

from __future__ import annotations

from onethrone.checker.results import Valid

PASSED, FAILED, INCONCLUSIVE = 0, 1, 2
WRONG_INPUT = 254
"""Wrong usage, a bad file, or hosts that cannot be used: something that the user can mend."""
HARNESS_FAILED = 255

VERDICTS = (PASSED, FAILED, INCONCLUSIVE)
"""The command came to a verdict."""

HOSTS_FAILED = "hosts_failed"
"""A key of what `--json` prints, true where a host ended the command: it could not be reached or used, or was lost."""

HELP = "Exit codes: 0 passed, 1 failed, 2 inconclusive, 254 bad usage or input, 255 Onethrone itself failed."


def of(valid: Valid, *, failed: bool = False) -> int:
    """The exit code of a verdict.  `failed`: the harness did not finish, which only a broken promise outweighs."""
    if failed and valid is not False:
        return HARNESS_FAILED
    return {True: PASSED, False: FAILED, "unknown": INCONCLUSIVE}[valid]
