"""A replica that uses kazoo's Election safely.

kazoo may notice too late that its connection is dead, so the leader checks for itself. It writes to its own znode,
which succeeds only while it holds the lock. It then works for less than half the session timeout, measured from when it
sent the write. A read is not enough, because a server that has lost its quorum may still answer reads.
"""

import os
import time

from kazoo.client import KazooClient, KazooState

NAME = os.environ["ONETHRONE_NAME"]
LEASE_S = float(os.environ["ONETHRONE_LEASE_S"])


def exit_unless_connected(state: str) -> None:
    if state != KazooState.CONNECTED:
        print(f"the connection is {state}")
        os._exit(1)


def work() -> None:
    token = int(election.lock.node[-10:])  # the sequence number of our znode
    while True:
        sent = time.monotonic()
        renewal = client.set_async(f"/example/{election.lock.node}", NAME.encode())
        if not (renewal.wait(LEASE_S / 2) and renewal.successful()):
            print("could not confirm the lock")
            os._exit(1)
        client.set_async("/status", NAME.encode())
        for _ in range(5):
            if time.monotonic() < sent + LEASE_S / 2:
                print("ACT", token)
                time.sleep(0.2)


client = KazooClient(os.environ["ONETHRONE_STORE"], timeout=LEASE_S, connection_retry={"max_tries": -1, "max_delay": 1})
client.start()
client.add_listener(exit_unless_connected)
client.ensure_path("/status")
election = client.Election("/example", NAME)
election.run(work)
