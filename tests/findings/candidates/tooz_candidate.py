"""A careful candidate for tooz: it renews its lock before each round of work, and exits if that fails."""

import os
import time

from tooz import coordination

server, lease_s = os.environ["ONETHRONE_STORE"].split(",")[0], int(float(os.environ["ONETHRONE_LEASE_S"]))
coordinator = coordination.get_coordinator(
    f"etcd3+http://{server}?timeout={lease_s}", os.environ["ONETHRONE_NAME"].encode()
)
coordinator.start(start_heart=True)
lock = coordinator.get_lock(b"leader")
with lock:
    while lock.heartbeat():
        print("ACT")
        time.sleep(0.2)
