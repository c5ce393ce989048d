"""`srvr`, the four-letter word that ZooKeeper answers by default: a server's role just now."""

from __future__ import annotations

import re
import time

from onethrone.harness.systems.base import HostTime, Role, StateReport
from onethrone.harness.workloads.base import SocketLike

WORD = "srvr"
ANSWER_BYTES_MAX = 64 << 10

_ZXID, _MODE = re.compile(r"^Zxid: 0x([0-9a-f]+)$", re.MULTILINE), re.compile(r"^Mode: ([\w-]+)$", re.MULTILINE)
_NOT_SERVING = "is not currently serving requests"
_LEARNERS: dict[str, Role] = {"follower": "FOLLOWING", "observer": "OBSERVING"}


def request(connection: SocketLike, deadline_s: float) -> str:
    """The server's answer.  Raises OSError, which is a TimeoutError after `deadline_s`."""
    until, answer = time.monotonic() + deadline_s, b""
    connection.settimeout(deadline_s)
    connection.sendall(WORD.encode())
    while len(answer) < ANSWER_BYTES_MAX and (left_s := until - time.monotonic()) > 0:
        connection.settimeout(left_s)
        if not (part := connection.recv(4096)):
            return answer.decode("utf-8", "replace")
        answer += part
    raise TimeoutError


def parse(answer: str, identity: str) -> StateReport | None:
    """The state of the server with this id; None if the answer names none, as when the word is not allowed.

    A leader's last zxid begins with its epoch; a follower's may be of the epoch before.
    """
    mode, zxid = _MODE.search(answer), _ZXID.search(answer)
    if _NOT_SERVING in answer or (mode and mode[1] == "read-only"):
        return StateReport(HostTime(), "LOOKING")
    if mode is None or zxid is None:
        return None
    if mode[1] == "leader":
        return StateReport(HostTime(), "LEADING", identity, int(zxid[1], 16) >> 32, established=True, serving=True)
    return StateReport(HostTime(), _LEARNERS[mode[1]], serving=True) if mode[1] in _LEARNERS else None
