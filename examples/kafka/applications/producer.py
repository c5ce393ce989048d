"""A producer with librdkafka's default settings, except for those given as NAME=VALUE."""

import os
import sys

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

TOPIC = "onethrone"  # faults target the leader of this topic's only partition
KEY = os.environ["ONETHRONE_NAME"].encode()
CLUSTER = {"bootstrap.servers": os.environ["ONETHRONE_URL"]}
producer = Producer(CLUSTER | dict(word.split("=") for word in sys.argv[1:]))


def write(value: str) -> str:
    """Sends one message, and waits for its delivery report."""
    errors = []
    producer.produce(TOPIC, value, KEY, on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    return f"info {errors[0]}" if errors[0] else "ok"


def read_all() -> str:
    """Reads the partition to its end, and lists the messages that have our key."""
    consumer = Consumer(CLUSTER | {"group.id": "unused", "enable.auto.commit": False})
    try:
        partition = TopicPartition(TOPIC, 0, 0)
        _, end = consumer.get_watermark_offsets(partition, 10)
        consumer.assign([partition])
        values, position = [], 0
        while position < end:
            message = consumer.poll(10)
            if message is None or message.error():
                return "fail the partition could not be read to its end"
            position = message.offset() + 1
            if message.key() == KEY:
                values.append(message.value().decode())
        return " ".join(["ok", *values])
    except KafkaException as error:
        return f"fail {error}"
    finally:
        consumer.close()


for line in sys.stdin:
    verb, _, value = line.strip().partition(" ")
    print(write(value) if verb == "write" else read_all(), flush=True)
