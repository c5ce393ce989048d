"""The poll of mongodb.toml.  Prints this server's state, its term, and whom it takes for the primary, as JSON.

With the argument `members`, it prints the members in this server's own configuration instead.

It sends its messages itself, because importing all of pymongo for every poll would keep a processor busy.
"""

import json
import socket
import struct
import sys
from typing import Any

import bson

OP_MSG = 2013

connection = socket.create_connection(("127.0.0.1", 27017))
stream = connection.makefile("rb")


def call(command: str, argument: object = 1, database: str = "admin") -> Any:
    request = {command: argument, "$db": database, "$readPreference": {"mode": "nearest"}}
    body = bytes(5) + bson.encode(request)  # no flags, and one section
    connection.sendall(struct.pack("<4i", 16 + len(body), 1, 0, OP_MSG) + body)
    length = struct.unpack("<4i", stream.read(16))[0]
    return bson.decode(stream.read(length - 16)[5:])


if sys.argv[1:] == ["members"]:
    # A member that is `newlyAdded` has no vote yet, and replSetGetConfig hides that.
    for config in call("find", "system.replset", "local")["cursor"]["firstBatch"]:
        for member in config["members"]:
            print(member["host"], "" if member["votes"] and not member.get("newlyAdded") else "learner")
else:
    # The status has a list of members, too, but that can show two primaries, and can be half a minute old.
    status, hello = call("replSetGetStatus"), call("hello")
    print(json.dumps({"state": status.get("myState", 0), "term": status.get("term"), "primary": hello.get("primary")}))
