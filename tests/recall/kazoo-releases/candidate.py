"""Runs one-second jobs under kazoo's Lock, and abandons a job if the connection is suspended or lost."""

import logging
import os
import threading
import time

from kazoo.client import KazooClient, KazooState
from kazoo.retry import KazooRetry

logging.basicConfig()
disturbed = threading.Event()


def note(state: str) -> None:
    if state != KazooState.CONNECTED:
        disturbed.set()


client = KazooClient(
    os.environ["ONETHRONE_STORE"],
    timeout=float(os.environ["ONETHRONE_LEASE_S"]),
    connection_retry=KazooRetry(max_tries=-1, max_delay=1),
)
client.add_listener(note)
client.start()
while True:
    lock = client.Lock("/job", os.environ["ONETHRONE_NAME"])
    # The default backoff between attempts to acquire grows beyond the failover deadline.
    lock._retry.max_delay = 1
    disturbed.clear()
    with lock:
        print("LEAD", flush=True)
        for _ in range(5):
            if disturbed.is_set():
                break
            print("ACT", flush=True)
            time.sleep(0.2)
