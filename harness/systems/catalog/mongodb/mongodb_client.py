"""The client of mongodb.toml.  It runs on a server's host, and talks to that server.

python3 client.py serve W CONCERN PREFERENCE    answer "write 7", "read 7", "append 3 7" and "read_all", line by line
python3 client.py initiate TIMEOUT_S MEMBER...  create the replica set
python3 client.py step_down                     ask this server to stop being the primary
python3 client.py reconfigure ACTION MEMBER     add, add_learner, promote or remove one member
"""

import sys
import time

from pymongo import MongoClient, WriteConcern
from pymongo.errors import PyMongoError

REFUSED = 3
REFUSALS = ("ConfigurationInProgress", "NewReplicaSetConfigurationIncompatible", "NodeNotFound")
"""The errors of `replSetReconfig` that come before it stores the new configuration."""


def connect(member: str) -> MongoClient:
    """Connect to one member.  A retry would hide the outcome of the first attempt, so there are none."""
    return MongoClient(member, directConnection=True, retryWrites=False, retryReads=False)


server = connect("127.0.0.1")


def write(w: str, key: int, value: int = 0) -> str:
    """Insert a document, or append the value to its list."""
    if not server.admin.command("hello")["isWritablePrimary"]:
        return "fail not the primary"  # certain, because the write was never sent
    database = server.get_database("test", write_concern=WriteConcern(int(w) if w.isdigit() else w))
    if not value:
        database.values.insert_one({"_id": key})
        return "ok"
    push = {"$push": {"list": value}}
    return ok(database.lists.find_one_and_update({"_id": key}, push, upsert=True, return_document=True)["list"])


def read(collection: str, key: int, concern: str, preference: str) -> str:
    """This sends the command itself, because `find_one` ignores the preference `primary` on a direct connection."""
    options = {"readConcern": {"level": concern}, "$readPreference": {"mode": preference}}
    response = server.test.command({"find": collection, "filter": {"_id": key}, **options}, check=False)
    if not response["ok"]:
        return f"fail {response['codeName']}"
    return ok([value for document in response["cursor"]["firstBatch"] for value in document.get("list", [key])])


def ok(values: list[int]) -> str:
    return " ".join(["ok", *map(str, values)])


def read_all() -> str:
    """Write a marker on the primary, and wait until this server has it, and so every earlier write."""
    with connect(server.admin.command("hello").get("primary", "127.0.0.1")) as primary:
        marker = primary.test.get_collection("markers", write_concern=WriteConcern("majority")).insert_one({})
    while not server.test.markers.find_one(marker.inserted_id):
        time.sleep(0.05)
    return ok([document["_id"] for document in server.test.values.find()])


def serve(w: str, read_concern: str, read_preference: str) -> None:
    for operation, *words in map(str.split, sys.stdin):
        numbers, collection = list(map(int, words)), "lists" if operation == "append" else "values"
        is_write = operation in ("write", "append") and numbers[-1] > 0
        try:
            if is_write:
                print(write(w, *numbers), flush=True)
            else:
                print(read(collection, numbers[0], read_concern, read_preference) if words else read_all(), flush=True)
        except PyMongoError as error:
            # A write that was sent may have reached the next primary, whatever the error says.
            outcome = "info" if is_write else "fail"
            print(outcome, *str(error).partition(", full error")[0].split(), flush=True)


def initiate(timeout_s: str, *members: str) -> None:
    for member in members:
        connect(member).admin.command("ping")  # waits until it listens
    if "setName" not in server.admin.command("hello"):
        timeout_ms = round(float(timeout_s) * 1000)
        config = {
            "_id": "rs",
            "members": [{"_id": index, "host": member} for index, member in enumerate(members)],
            "settings": {"electionTimeoutMillis": timeout_ms, "heartbeatIntervalMillis": min(2000, timeout_ms // 5)},
        }
        server.admin.command("replSetInitiate", config)


def step_down() -> None:
    """The server stays out of elections for 3 s.  The usual 60 s could leave a majority without a candidate."""
    response = server.admin.command("replSetStepDown", 3, secondaryCatchUpPeriodSecs=2, check=False)
    print(response.get("codeName", "ok"))  # it refuses if it is not the primary, or if no secondary catches up


def reconfigure(action: str, host: str) -> None:
    """Like `rs.add` and `rs.remove` of the shell.  It is safe to repeat."""
    if not server.admin.command("hello")["isWritablePrimary"]:
        refuse("not the primary")
    config = server.admin.command("replSetGetConfig")["config"]
    old = {member["host"]: member for member in config["members"]}
    new = {name: member for name, member in old.items() if name != host or action != "remove"}
    if action != "remove":
        votes = int(action != "add_learner")
        unused_id = max(member["_id"] for member in old.values()) + 1
        new[host] = {"_id": unused_id, "host": host, **old.get(host, {}), "votes": votes, "priority": votes}
    if action == "promote":
        members = server.admin.command("replSetGetStatus")["members"]
        if not any(member["name"] == host and member["stateStr"] == "SECONDARY" for member in members):
            refuse(f"{host} is not a secondary yet")
    if new != old:
        config.update(members=list(new.values()), version=config["version"] + 1)
        response = server.admin.command("replSetReconfig", config, check=False)
        if not response["ok"]:
            (refuse if response["codeName"] in REFUSALS else sys.exit)(response["errmsg"])


def refuse(reason: str) -> None:
    print(reason, file=sys.stderr)
    sys.exit(REFUSED)


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
