"""Stores the orders that the API has queued. It has a bug, unless FIXED is 1: see docs/applications.md."""

import logging
import os
import time

import redis
from database import primary


def remove_then_store() -> None:
    """Loses an order if Redis removes it from the queue, and the reply never arrives."""
    while ref := primary.lpop("queue"):
        primary.sadd("orders", ref)


def store_then_remove() -> None:
    """May store an order twice, which is harmless in a set."""
    while ref := primary.lindex("queue", 0):
        primary.sadd("orders", ref)
        primary.lrem("queue", 1, ref)


logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s")
empty_queue = store_then_remove if os.environ["FIXED"] == "1" else remove_then_store
while True:
    try:
        empty_queue()
    except redis.RedisError as error:
        logging.warning("will try again: %s", error)
    time.sleep(0.1)
