"""Loopback addresses that nobody else uses: no other test process, and no other copy of the suite.

A port that was free a moment ago may be taken by the time that a server listens on it.  So each test process claims a
part of 127.0.0.0/8, in which its servers listen on whatever ports they like:

    network()       # "127.93.0": servers may listen on 127.93.0.1 and so on
    network()       # "127.93.1"

The claim is a socket that listens on the last address of that part.  It ends with the process.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import random
import socket

_CLAIM_PORT = 22180
_TRIES = 1000
_NETWORKS = 250

_numbers = itertools.count()


def network() -> str:
    """The first three octets of a network that only this process uses.  Each of 250 calls returns a new one."""
    prefix, _ = _claim()
    return f"{prefix}.{next(_numbers) % _NETWORKS}"


@functools.cache
def _claim() -> tuple[str, socket.socket]:
    rng = random.SystemRandom()
    for _ in range(_TRIES):
        prefix = f"127.{rng.randrange(1, 255)}"
        with contextlib.suppress(OSError):  # another process has claimed it
            return prefix, socket.create_server((f"{prefix}.255.254", _CLAIM_PORT))
    raise AssertionError(f"no part of 127.0.0.0/8 could be claimed in {_TRIES} tries")
