"""A candidate that works as leader while it holds redis-py's Lock.

It renews the lock every quarter of a lease.  After each renewal it works for 0.8 leases, counted from when it sent the
request.  When it loses the lock or runs out of time, it releases the lock and competes again.
"""

import contextlib
import os
import threading
import time

import redis
from redis.exceptions import LockError

LEASE_S = float(os.environ["ONETHRONE_LEASE_S"])
RENEW_EVERY_S = 0.25 * LEASE_S
TIMEOUT_S = 0.4 * LEASE_S
WORK_FOR_S = 0.8 * LEASE_S
POLL_S = 0.2


class Candidate:
    """Competes for the lock in one thread, and works in another."""

    def __init__(self):
        client = redis.from_url(os.environ["REDIS_URL"], socket_timeout=TIMEOUT_S, socket_connect_timeout=TIMEOUT_S)
        self._lock = client.lock("leader", timeout=LEASE_S)
        self._work_until = 0

    def compete(self):
        while True:
            sent = time.monotonic()
            with contextlib.suppress(redis.RedisError):
                if self._lock.acquire(blocking=False):
                    self._hold(sent)
            time.sleep(POLL_S)

    def _hold(self, acquired):
        """Renews the lock for as long as possible, and then releases it."""
        self._work_until = acquired + WORK_FOR_S
        while time.monotonic() < self._work_until:
            time.sleep(RENEW_EVERY_S)
            sent = time.monotonic()
            try:
                self._lock.reacquire()
            except LockError:
                break
            except redis.RedisError:
                continue
            self._work_until = sent + WORK_FOR_S
        self._work_until = 0
        time.sleep(POLL_S)  # lets the other thread finish its last piece of work
        self._lock.release()

    def work(self):
        """Prints ACT five times a second while we are leader, and LEAD when that begins."""
        was_leader = False
        while True:
            is_leader = time.monotonic() < self._work_until
            if is_leader:
                print("ACT" if was_leader else "LEAD\nACT", flush=True)
            was_leader = is_leader
            time.sleep(POLL_S)


candidate = Candidate()
threading.Thread(target=candidate.work, daemon=True).start()
candidate.compete()
