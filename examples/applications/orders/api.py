"""A small orders API that stores its data in Redis. It has a bug: see docs/applications.md.

POST /orders/REF stores an order, and GET /orders lists all orders.
"""

import json
import logging
import os
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import redis
from redis.sentinel import Sentinel

logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")

addresses = [address.split(":") for address in os.environ["SENTINELS"].split(",")]
sentinel = Sentinel([(host, int(port)) for host, port in addresses], socket_timeout=1)
primary = sentinel.master_for("main", decode_responses=True)


def save_order(ref: str) -> None:
    primary.rpush("orders", ref)


def list_orders() -> list[str]:
    return list(primary.lrange("orders", 0, -1))


def save_with_retry(ref: str) -> None:
    """Tries twice, so that a dropped connection does not cost us an order."""
    try:
        save_order(ref)
    except (redis.ConnectionError, redis.TimeoutError) as error:
        logging.warning("retrying order %s: %s", ref, error)
        time.sleep(0.1)
        save_order(ref)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        try:
            save_with_retry(self.path.removeprefix("/orders/"))
        except redis.RedisError as error:
            self.reply(503, {"error": str(error)})
        else:
            self.reply(201, {})

    def do_GET(self) -> None:
        try:
            self.reply(200, list_orders())
        except redis.RedisError as error:
            self.reply(503, {"error": str(error)})

    def reply(self, status: int, body: object) -> None:
        content = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def log_request(self, code: object = "", size: object = "") -> None:
        """Keeps successful requests out of the log."""


ThreadingHTTPServer(("", 8080), Handler).serve_forever()
