"""A worker that leads while it holds a Redis lock. It asks the Sentinels for the primary.

With the argument `careless`, the leader assumes that it still has the lock when a renewal fails.
"""

import os
import sys
import time

import redis

LEASE_S = float(os.environ["ONETHRONE_LEASE_S"])
IS_CAREFUL = "careless" not in sys.argv

endpoints = [endpoint.rsplit(":", 1) for endpoint in os.environ["ONETHRONE_COORDINATORS"].split(",")]
sentinels = redis.Sentinel([(host, int(port)) for host, port in endpoints], socket_timeout=LEASE_S / 4)
primary = sentinels.master_for("main")


def lead(lock: redis.lock.Lock, asked_at: float) -> None:
    print("LEAD", flush=True)
    while not IS_CAREFUL or time.monotonic() < asked_at + LEASE_S / 2:
        print("ACT", flush=True)
        time.sleep(0.2)
        asked_at = time.monotonic()
        try:
            lock.reacquire()
        except (redis.ConnectionError, redis.TimeoutError, redis.exceptions.LockNotOwnedError) as error:
            if IS_CAREFUL:
                raise
            print("ERROR", error, flush=True)


while True:
    try:
        lock, asked_at = primary.lock("leader", timeout=LEASE_S), time.monotonic()
        if lock.acquire(blocking=False):
            lead(lock, asked_at)
    except redis.RedisError as error:
        print("ERROR", error, flush=True)
    time.sleep(0.3)
