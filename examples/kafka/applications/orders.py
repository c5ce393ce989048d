"""Sends orders to Kafka with librdkafka. A consumer in a group stores each order as a file.

With the argument `commit-first`, the consumer has a bug: see docs/kafka.md.
"""

import logging
import os
import sys
import threading
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, Message, Producer

TOPIC = "onethrone"  # faults target the leader of this topic's only partition
NAME = os.environ["ONETHRONE_NAME"]
CLUSTER = {"bootstrap.servers": os.environ["ONETHRONE_URL"]}
ORDERS = Path("orders")
# A deposed leader that has lost the controllers still says that it leads. So give up on it, and ask another broker.
FIND_NEW_LEADER = {"socket.timeout.ms": 10_000, "enable.sparse.connections": False}


def store(message: Message) -> None:
    """Stores an order, unless the message belongs to someone else. Storing it twice does no harm."""
    if message.key() == NAME.encode():
        (ORDERS / message.value().decode()).touch()


def commit(consumer: Consumer) -> None:
    """Commits the offsets of all messages that the consumer has returned."""
    try:
        consumer.commit(asynchronous=False)
    except KafkaException as error:
        logging.warning("the commit failed: %s", error)


def consume(commit_first: bool) -> None:
    """Stores orders forever."""
    consumer = Consumer(CLUSTER | {"group.id": NAME, "enable.auto.commit": False, "auto.offset.reset": "earliest"})
    consumer.subscribe([TOPIC])
    while True:
        messages = [message for message in consumer.consume(500, timeout=0.1) if not message.error()]
        if not messages:
            continue
        if commit_first:
            commit(consumer)
        for message in messages:
            store(message)
        if not commit_first:
            commit(consumer)


def send(producer: Producer, order: str) -> str:
    """Sends an order, and waits for its delivery report."""
    errors = []
    producer.produce(TOPIC, order, NAME, on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    return f"info {errors[0]}" if errors[0] else "ok"


ORDERS.mkdir(exist_ok=True)
threading.Thread(target=consume, args=["commit-first" in sys.argv], daemon=True).start()
producer = Producer(CLUSTER | FIND_NEW_LEADER | {"enable.idempotence": True})
for line in sys.stdin:
    verb, _, value = line.strip().partition(" ")
    print(send(producer, value) if verb == "write" else " ".join(["ok", *os.listdir(ORDERS)]), flush=True)
