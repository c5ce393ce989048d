"""A careful replica that uses kazoo's Election. It exits as soon as kazoo reports a suspended or lost session.

While it is leader, it also publishes its status once a second, without waiting for the response.
"""

import itertools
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
    for step in itertools.count():
        print("ACT", token)
        if step % 5 == 0:
            client.set_async("/status", NAME.encode())
        time.sleep(0.2)


client = KazooClient(os.environ["ONETHRONE_STORE"], timeout=LEASE_S, connection_retry={"max_tries": -1, "max_delay": 1})
client.start()
client.add_listener(exit_unless_connected)
client.ensure_path("/status")
election = client.Election("/example", NAME)
election.run(work)
