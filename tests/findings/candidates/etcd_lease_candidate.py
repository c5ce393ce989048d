"""A careful replica that holds a key under an etcd lease, using only the HTTP gateway.

It renews three times per TTL, and tries the next member if one does not respond. It works as leader only while etcd
guarantees the lease: for one TTL from when it sent the last successful renewal, minus one second.
"""

import base64
import json
import os
import sys
import time
import urllib.request
from typing import Any

MEMBERS = os.environ["ONETHRONE_STORE"].split(",")
LEASE_S = int(float(os.environ["ONETHRONE_LEASE_S"]))
KEY = base64.b64encode(b"leader").decode()


def call(path: str, **request: Any) -> Any:
    """The answer of the current member; None if it gives none in time."""
    try:
        with urllib.request.urlopen(f"http://{MEMBERS[0]}/v3/{path}", json.dumps(request).encode(), 0.3) as answer:
            result = json.load(answer)
    except (OSError, ValueError):
        result = None
    if result is None or "error" in result:
        MEMBERS.append(MEMBERS.pop(0))
        return None
    return result


def try_lock(lease: str) -> bool:
    """Whether the key is ours now."""
    is_free = {"key": KEY, "target": "CREATE", "create_revision": 0}
    put, get = {"request_put": {"key": KEY, "lease": lease}}, {"request_range": {"key": KEY}}
    answer = call("kv/txn", compare=[is_free], success=[put, get], failure=[get])
    return bool(answer and answer["responses"][-1]["response_range"]["kvs"][0].get("lease") == lease)


grant = None
while not grant:
    renewed = time.monotonic()
    grant = call("lease/grant", TTL=LEASE_S)
holds = False
while True:
    time.sleep(0.1)
    sent = time.monotonic()
    if sent > renewed + LEASE_S / 3 and (renewal := call("lease/keepalive", ID=grant["ID"])):
        if "TTL" not in renewal["result"]:
            age_s = time.monotonic() - renewed
            sys.exit(f"my lease is gone, {age_s:.1f} s after etcd renewed it" if age_s < LEASE_S else "it has expired")
        renewed = sent
    holds = holds or try_lock(grant["ID"])
    if holds and time.monotonic() < renewed + LEASE_S - 1:
        print("ACT", flush=True)
