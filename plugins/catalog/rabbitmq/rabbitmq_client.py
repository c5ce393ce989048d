"""The client of RabbitMQ.  It runs on a server's host, and talks to that server.

python3 rabbitmq_client.py QUEUE    answer "write 7" and "read_all", line by line

A write is a persistent message that the server has confirmed.  To read, the client publishes a marker, receives all
messages up to it, and returns them to the queue.  The queue serves one consumer at a time, so none is missed.
"""

import sys
import uuid
from typing import TYPE_CHECKING

import pika
from pika.exceptions import AMQPError

if TYPE_CHECKING:
    from onethrone.plugins.catalog.rabbitmq.rabbitmq_node import login, server
else:
    from rabbitmq_node import login, server

PREFETCH_MAX = 65535
"""Maximum number of messages that a consumer can hold, and so that can be read."""


def connect() -> pika.BlockingConnection:
    """Connects to this host's server as its default user. Raises OSError and AMQPError."""
    found = login()
    port, credentials = (found["ports"] or [0])[0], pika.PlainCredentials(found["user"], found["password"])
    parameters = pika.ConnectionParameters(server().address(port), port, found["vhost"], credentials, heartbeat=0)
    return pika.BlockingConnection(parameters)


class QueueSession:
    """One connection, with a channel on which the server confirms each message."""

    def __init__(self, queue: str) -> None:
        self._queue, self._connection = queue, connect()
        self._channel = self._connection.channel()
        self._channel.confirm_delivery()

    def publish(self, text: str) -> None:
        """Publishes a persistent message to the queue, and waits until the server confirms it."""
        self._channel.basic_publish("", self._queue, text, pika.BasicProperties(delivery_mode=2), mandatory=True)

    def values(self) -> set[str]:
        """Returns all values in the queue, by consuming up to a new marker. The values stay in the queue."""
        self.publish(marker := f"marker {uuid.uuid4()}")
        values = set()
        with self._connection.channel() as channel:
            channel.basic_qos(prefetch_count=PREFETCH_MAX)
            for method, _, body in channel.consume(self._queue):
                if body.decode() == marker:
                    channel.basic_ack(method.delivery_tag)
                    break
                values.add(body.decode())
        return set(filter(str.isdigit, values))


def serve(queue: str) -> None:
    """Answers each client request on standard input with one line."""
    session = None
    for operation, *value in map(str.split, sys.stdin):
        is_sent = False
        try:
            session = session or QueueSession(queue)
            if operation == "write":
                is_sent = True
                session.publish(value[0])
                print("ok", flush=True)
            elif operation == "read":
                print("fail a queue cannot look up a message", flush=True)
            else:
                print("ok", *session.values(), flush=True)
        except (OSError, AMQPError) as error:
            session = None
            print("info" if is_sent else "fail", type(error).__name__, flush=True)


if __name__ == "__main__":
    serve(sys.argv[1])
