"""The poll of mongodb.toml.  Prints this server's state, its term, and the primary of that term, as JSON.

It sends the one message itself, because importing all of pymongo for every poll would keep a processor busy.
"""

import json
import socket
import struct

import bson

OP_MSG, PRIMARY = 2013, 1

body = bytes(5) + bson.encode({"replSetGetStatus": 1, "$db": "admin"})  # no flags, and one section
with socket.create_connection(("127.0.0.1", 27017)) as connection, connection.makefile("rb") as stream:
    connection.sendall(struct.pack("<4i", 16 + len(body), 1, 0, OP_MSG) + body)
    length = struct.unpack("<4i", stream.read(16))[0]
    status = bson.decode(stream.read(length - 16)[5:])

# A deposed primary stays in the list until a heartbeat to it fails.  Its last write has an older term.
primaries = (
    member["name"]
    for member in status.get("members", ())
    if member["state"] == PRIMARY and member["optime"]["t"] == status["term"]
)
print(json.dumps({"state": status.get("myState", 0), "term": status.get("term"), "primary": next(primaries, None)}))
