"""A candidate that works as leader while it holds kazoo's Lock.

kazoo may notice too late that its connection is dead, so the leader keeps writing to its own znode.  After each write
it works for half a session timeout, counted from when it sent the write.  It exits if a write fails.
"""

import os
import time

from kazoo.client import KazooClient

NAME = os.environ["ONETHRONE_NAME"]
LEASE_S = float(os.environ["ONETHRONE_LEASE_S"])
WORK_FOR_S = 0.5 * LEASE_S
POLL_S = 0.2

client = KazooClient(os.environ["ONETHRONE_STORE"], timeout=LEASE_S, connection_retry={"max_tries": -1, "max_delay": 1})
client.start()
lock = client.Lock("/leader", NAME)
# The default backoff between attempts to acquire grows to a minute, which is longer than the failover deadline.
lock._retry.max_delay = 1
lock.acquire()
while True:
    sent = time.monotonic()
    write = client.set_async(f"/leader/{lock.node}", NAME.encode())
    if not (write.wait(WORK_FOR_S) and write.successful()):
        print("could not confirm the lock", flush=True)
        os._exit(1)
    if time.monotonic() < sent + WORK_FOR_S:
        print("ACT", flush=True)
    time.sleep(POLL_S)
