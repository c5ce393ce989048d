"""`srvr`, the only four-letter word that ZooKeeper allows by default.  It shows a server's current role."""

from __future__ import annotations

import re

from onethrone.systems import HostTime, Role, StateReport

WORD = "srvr"

_ZXID, _MODE = re.compile(r"^Zxid: 0x([0-9a-f]+)$", re.MULTILINE), re.compile(r"^Mode: ([\w-]+)$", re.MULTILINE)
_NOT_SERVING = "is not currently serving requests"
_LEARNERS: dict[str, Role] = {"follower": "FOLLOWING", "observer": "OBSERVING"}


def parse(response: str, identity: str) -> StateReport | None:
    """Returns the state in a `srvr` response from server `identity`, or None if it has none (`srvr` may be disabled).

    A leader's last zxid starts with its epoch.  A follower's may be from the previous epoch.
    """
    mode, zxid = _MODE.search(response), _ZXID.search(response)
    if _NOT_SERVING in response or (mode and mode[1] == "read-only"):
        return StateReport(HostTime(), "LOOKING")
    if mode is None or zxid is None:
        return None
    if mode[1] == "leader":
        return StateReport(HostTime(), "LEADING", identity, int(zxid[1], 16) >> 32, established=True, serving=True)
    return StateReport(HostTime(), _LEARNERS[mode[1]], serving=True) if mode[1] in _LEARNERS else None
