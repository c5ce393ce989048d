"""Asks a lock service through the command `lock_owners` of its system file."""

from __future__ import annotations

import asyncio
import hashlib
import subprocess
from collections.abc import Sequence

from onethrone.plugins.leases.injector.lookups.interface import KEYS_MAX, Lookup, Owner, TooManyKeys

KEY_CHARS_MAX = 200


class CommandLookup(Lookup):
    """Runs a command that prints a line for each lock that is held: its key, a space, and its owner.

    `argv` has to enforce its own timeout.
    """

    def __init__(self, argv: Sequence[str]) -> None:
        self._argv = argv

    async def owners(self) -> dict[str, Owner]:
        output = await asyncio.get_running_loop().run_in_executor(None, self._run)
        owners = {}
        for line in output.splitlines():
            key, _, owner = line.strip().partition(b" ")
            if owner:
                # The owner may be a session's token, with which anybody could release the lock.
                owners[key.decode(errors="replace")[:KEY_CHARS_MAX]] = Owner(hashlib.sha256(owner).hexdigest()[:12])
        if len(owners) > KEYS_MAX:
            raise TooManyKeys("`lock_owners` printed more than %d locks" % KEYS_MAX)
        return owners

    def _run(self) -> bytes:
        result = subprocess.run(self._argv, stdin=subprocess.DEVNULL, capture_output=True, check=False)
        if result.returncode != 0:
            raise OSError("`lock_owners` failed: %s" % (result.stderr or result.stdout).decode(errors="replace")[-200:])
        return result.stdout
