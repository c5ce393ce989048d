"""An HTTP API that depends on etcd1: `python3 etcd_api.py MODE`. Its log has no timestamps.

`POST /VALUE` stores a value in memory, and `GET /` lists them. Both fail while etcd1 is down. The mode says what
happens afterward:

    good     it works again
    stuck    it never reconnects
    crash    it has exited
    twice    it works again, but stores each value twice
"""

from __future__ import annotations

import contextlib
import json
import os
import socket
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

MODE = sys.argv[1]
connected, was_disconnected = threading.Event(), threading.Event()
values: list[str] = []


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if not connected.is_set():
            print(f"error: no connection to etcd1 with password {os.environ['PASSWORD']}", flush=True)
        self.send_response(200 if connected.is_set() else 503)
        self.end_headers()
        self.wfile.write(json.dumps(values).encode())

    def do_POST(self) -> None:
        if is_connected := connected.is_set():
            values.extend([self.path[1:]] * (2 if MODE == "twice" and was_disconnected.is_set() else 1))
        self.send_response(201 if is_connected else 503)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


threading.Thread(target=ThreadingHTTPServer(("", 8080), Handler).serve_forever, daemon=True).start()
while True:
    with contextlib.suppress(OSError), socket.create_connection(("etcd1", 2379)) as connection:
        print("connected to etcd1", flush=True)
        connected.set()
        while connection.recv(1024):
            pass
    if connected.is_set():
        connected.clear()
        was_disconnected.set()
        if MODE == "crash":
            raise ConnectionError("lost the connection to etcd1")
        if MODE == "stuck":
            threading.Event().wait()
    time.sleep(0.2)
