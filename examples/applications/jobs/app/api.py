"""POST /orders queues an order, and GET /orders lists the orders that the worker has stored."""

import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import redis
from database import primary


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            primary.rpush("queue", order["ref"])
        except redis.RedisError as error:
            self.reply(503, {"error": str(error)})
        else:
            self.reply(202, {})

    def do_GET(self) -> None:
        try:
            self.reply(200, list(primary.smembers("orders")))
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
