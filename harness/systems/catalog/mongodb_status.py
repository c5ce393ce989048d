"""The poll of mongodb.toml.  Prints this server's state, its term, and whom it takes for the primary, as JSON.

It sends its messages itself, because importing all of pymongo for every poll would keep a processor busy.
"""

import json
import socket
import struct
from typing import Any

import bson

OP_MSG = 2013

connection = socket.create_connection(("127.0.0.1", 27017))
stream = connection.makefile("rb")


def call(command: str) -> Any:
    body = bytes(5) + bson.encode({command: 1, "$db": "admin"})  # no flags, and one section
    connection.sendall(struct.pack("<4i", 16 + len(body), 1, 0, OP_MSG) + body)
    length = struct.unpack("<4i", stream.read(16))[0]
    return bson.decode(stream.read(length - 16)[5:])


# The status has a list of members, too, but that can show two primaries, and can be half a minute old.
status, hello = call("replSetGetStatus"), call("hello")
print(json.dumps({"state": status.get("myState", 0), "term": status.get("term"), "primary": hello.get("primary")}))
