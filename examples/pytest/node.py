"""A replica that works only while it holds a lease in Redis. It prints ACT for each unit of work."""

import os
import time
import uuid

import redis

LEASE_S = float(os.environ["ONETHRONE_LEASE_S"])
TAKE_OR_RENEW = """
local holder = redis.call('GET', KEYS[1])
if not holder or holder == ARGV[1] then return redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2]) end
"""


def main() -> None:
    store = redis.Redis.from_url(os.environ["REDIS_URL"], socket_timeout=LEASE_S / 2)
    identity, leading = uuid.uuid4().hex, False
    while True:
        safe_until = time.monotonic() + LEASE_S / 2  # counted from the request, since the reply may be late
        try:
            holds = store.eval(TAKE_OR_RENEW, 1, "leader", identity, round(LEASE_S * 1000))
        except redis.RedisError:
            holds = False
        was_leading, leading = leading, bool(holds) and time.monotonic() < safe_until
        if leading:
            print("ACT" if was_leading else "LEAD")
        time.sleep(0.2)


if __name__ == "__main__":
    main()
