"""A candidate that works as leader while it holds a key under an etcd lease.

It renews the lease every quarter of a lease, and waits up to 0.6 leases for the answer.  After each renewal it works
for 0.8 leases, counted from when it sent the request.

The bug `deadline-from-reply` counts from the answer instead.  With a lease of 5 s and an answer that is 2.7 s late, the
holder then works until 6.7 s after etcd renewed the lease, unless a later renewal gets through.  bugs.toml lists the
other bugs.
"""

import base64
import http.client
import json
import math
import os
import threading
import time

LEASE_S = float(os.environ["ONETHRONE_LEASE_S"])
RENEW_EVERY_S = 0.25 * LEASE_S
TIMEOUT_S = 0.6 * LEASE_S
WORK_FOR_S = 0.8 * LEASE_S
POLL_S = 0.2
KEY = base64.b64encode(b"leader").decode()
NAME = base64.b64encode(os.environ["ONETHRONE_NAME"].encode()).decode()


def differs(bug):
    """Whether this bug is on.  Call it where correct code would do something else, because it logs that."""
    is_on = os.environ["MUTANT"] == bug
    if is_on:
        print("MUTANT made a difference", flush=True)
    return is_on


class Etcd:
    """A client of etcd's HTTP gateway.  It keeps its connection open, so a request takes one round trip."""

    def __init__(self):
        self._connection = http.client.HTTPConnection(os.environ["ONETHRONE_STORE"], timeout=TIMEOUT_S)

    def call(self, path, **request):
        """Returns etcd's answer, or None after an error or a timeout."""
        try:
            self._connection.request("POST", f"/v3/{path}", json.dumps(request).encode())
            answer = json.load(self._connection.getresponse())
        except (OSError, ValueError, http.client.HTTPException) as error:
            awaits_answer = isinstance(error, (TimeoutError, http.client.CannotSendRequest))
            if not (awaits_answer and differs("no-reconnect-after-timeout")):
                self._connection.close()
            return None
        return None if "error" in answer else answer


class Holder:
    """Competes for the key in one thread, and works in another."""

    def __init__(self):
        self._etcd = Etcd()
        self._renewal = None
        """While we hold the key: when the last successful renewal was sent, and when it was answered."""

    def compete(self):
        """Gets a new lease whenever the previous one has expired."""
        while True:
            sent = time.monotonic()
            if grant := self._etcd.call("lease/grant", TTL=math.ceil(LEASE_S)):
                self._use_lease(grant["ID"], (sent, time.monotonic()))
                if self._renewal and not differs("key-outlives-lease"):
                    self._renewal = None
            time.sleep(POLL_S)

    def _use_lease(self, lease, renewal):
        """Renews the lease and tries to take the key with it, until etcd says that the lease has expired."""
        renew_at = renewal[0] + RENEW_EVERY_S
        while True:
            sent = time.monotonic()
            if sent >= renew_at:
                renew_at = sent + RENEW_EVERY_S
                if answer := self._etcd.call("lease/keepalive", ID=lease):
                    if "TTL" not in answer["result"]:
                        return
                    renewal = (sent, time.monotonic())
            if self._renewal or self._take_key(lease):
                self._renewal = renewal
            time.sleep(min(POLL_S, max(0, renew_at - time.monotonic())))

    def _take_key(self, lease):
        """Creates the key if it is free, and returns whether it belongs to this lease."""
        get = {"request_range": {"key": KEY}}
        put = {"request_put": {"key": KEY, "value": NAME, "lease": lease}}
        is_free = {"key": KEY, "target": "CREATE", "create_revision": 0}
        answer = self._etcd.call("kv/txn", compare=[is_free], success=[put, get], failure=[get])
        if not answer:
            return False
        key = answer["responses"][-1]["response_range"]["kvs"][0]
        return key.get("lease") == lease or (key.get("value") == NAME and differs("trusts-own-name"))

    def work(self):
        """Prints ACT five times a second while we are leader, and LEAD when that begins."""
        was_leader = False
        while True:
            is_leader = self._is_leader()
            if is_leader:
                print("ACT" if was_leader else "LEAD\nACT", flush=True)
            was_leader = is_leader
            time.sleep(POLL_S)

    def _is_leader(self):
        renewal = self._renewal
        if renewal is None:
            return False
        sent, answered = renewal
        now = time.monotonic()
        if now < sent + WORK_FOR_S:
            return True
        return now < answered + WORK_FOR_S and differs("deadline-from-reply")


holder = Holder()
threading.Thread(target=holder.work, daemon=True).start()
holder.compete()
