"""The client of MongoDB.  It runs on a server's host, and talks to that server.

python3 client.py serve W CONCERN PREFERENCE    answer "write 7", "read 7", "append 3 7" and "read_all", line by line
python3 client.py initiate TIMEOUT_S MEMBER...  create the replica set
python3 client.py step_down                     ask this server to stop being the primary
python3 client.py reconfigure ACTION MEMBER     add, add_learner, promote or remove one member
"""

import re
import sys
import time
from functools import cache
from typing import Any

import yaml
from pymongo import MongoClient, WriteConcern
from pymongo.errors import PyMongoError

from onethrone import on_host

START_S = 30
REFUSED = 3
REFUSALS = ("ConfigurationInProgress", "NewReplicaSetConfigurationIncompatible", "NodeNotFound")
"""The errors of `replSetReconfig` that come before it stores the new configuration."""
KEYS = {
    "replSet": ("replication.replSetName", "replication.replSet"),
    "keyFile": ("security.keyFile",),
    "tlsMode": ("net.tls.mode",),
    "tlsClusterFile": ("net.tls.clusterFile",),
    "tlsClusterPassword": ("net.tls.clusterPassword",),
    "tlsCertificateKeyFile": ("net.tls.certificateKeyFile",),
    "tlsCertificateKeyFilePassword": ("net.tls.certificateKeyFilePassword",),
    "sslMode": ("net.ssl.mode",),
    "sslClusterFile": ("net.ssl.clusterFile",),
    "sslClusterPassword": ("net.ssl.clusterPassword",),
    "sslPEMKeyFile": ("net.ssl.PEMKeyFile",),
    "sslPEMKeyPassword": ("net.ssl.PEMKeyPassword",),
}
"""The keys in the configuration file for each flag of mongod that we need."""
CERTIFICATES = (
    ("tlsClusterFile", "tlsClusterPassword"),
    ("sslClusterFile", "sslClusterPassword"),
    ("tlsCertificateKeyFile", "tlsCertificateKeyFilePassword"),
    ("sslPEMKeyFile", "sslPEMKeyPassword"),
)
"""The flags for each certificate of a server and for its password, in the order that the server prefers."""


def parse_yaml(text: str) -> Any:
    """Parses YAML, and leaves each value a string, so that a name such as `010` or `on` stays as it is."""
    return yaml.load(text, getattr(yaml, "CBaseLoader", yaml.BaseLoader))


def flat(table: dict[str, Any], prefix: str = "") -> dict[str, Any]:
    """Flattens nested tables into one dict with dotted keys, such as `net.tls.mode`."""
    values: dict[str, Any] = {}
    for key, value in table.items():
        values |= flat(value, f"{prefix}{key}.") if isinstance(value, dict) else {f"{prefix}{key}": value}
    return values


def option(process: on_host.Process, flag: str) -> str:
    """Returns a mongod option from its command line, or else from its configuration file, or "" if it is not set."""
    text = process.read(process.option("--config") or process.option("-f"))
    try:
        config = parse_yaml(text)
    except yaml.YAMLError:
        config = None
    if isinstance(config, dict):
        values = [value for key, value in flat(config).items() if key in KEYS[flag]]
    else:  # mongod then reads its old format, which has a line FLAG=VALUE for each option
        values = re.findall(rf"^[ \t]*{flag}[ \t]*=([^#\n]*)", text, re.MULTILINE)
    return process.option(f"--{flag}", "".join(values[-1:]).strip())


def login(process: on_host.Process) -> dict[str, str]:
    """Returns the credentials for `MongoClient`, or {} if the server has no key file and so needs none.

    The key is preferred to the root user, because it also works on an arbiter, and in a replica set without users.
    """
    if not (path := option(process, "keyFile")):
        return {}
    if keys := parse_yaml(process.read(path)):
        key = keys[0] if isinstance(keys, list) else keys
        return {"username": "__system", "password": "".join(key.split()), "authSource": "local"}
    return {
        "username": process.secret("MONGO_INITDB_ROOT_USERNAME", "MONGODB_ROOT_USER") or "root",
        "password": process.secret("MONGO_INITDB_ROOT_PASSWORD", "MONGODB_ROOT_PASSWORD"),
    }


def tls(process: on_host.Process) -> dict[str, Any]:
    """Returns the options for `MongoClient` that a server which requires TLS needs, or {} for any other server.

    The client presents the certificate with which the server itself connects to its peers. It need not verify the
    server, because it has found the process that listens on the port.
    """
    if not any(option(process, flag).startswith("require") for flag in ("tlsMode", "sslMode")):
        return {}
    options: dict[str, Any] = {"tls": True, "tlsInsecure": True}
    for file, password in CERTIFICATES:
        if path := option(process, file):
            options["tlsCertificateKeyFile"] = process.path(path)
            # Without a password, OpenSSL would ask the terminal for that of an encrypted key.
            options["tlsCertificateKeyFilePassword"] = option(process, password) or "none"
            break
    return options


@cache
def mongod() -> on_host.Process:
    """Returns this host's replica set member, waiting until it listens. Exits if it does not.

    An image may first run a standalone mongod to create users, which is ignored.
    """
    deadline = time.monotonic() + START_S
    while time.monotonic() < deadline:
        for process in on_host.find_all("mongod"):
            if process.ports and option(process, "replSet"):
                return process
        time.sleep(0.1)
    sys.exit("no replica set member (mongod) is listening on this host")


def connect(member: str = "", **options: Any) -> MongoClient:
    """Connects to one member, by default this host's.

    Retries are turned off, because they would hide the outcome of the first attempt.
    """
    process = mongod()
    host, port = (member, None) if member else (process.address(process.ports[0]), process.ports[0])
    options = {"directConnection": True, "retryWrites": False, "retryReads": False, **login(process), **options}
    return MongoClient(host, port, **tls(process), **options)


local = cache(connect)


def write(w: str, key: int, value: int = 0) -> str:
    """Inserts the document `key`, or appends a nonzero `value` to its list, and returns the reply line.

    `w` is the write concern.
    """
    if not local().admin.command("hello")["isWritablePrimary"]:
        return "fail not the primary"  # certain, because the write was never sent
    database = local().get_database("test", write_concern=WriteConcern(int(w) if w.isdigit() else w))
    if not value:
        database.values.insert_one({"_id": key})
        return "ok"
    push = {"$push": {"list": value}}
    return ok(database.lists.find_one_and_update({"_id": key}, push, upsert=True, return_document=True)["list"])


def read(collection: str, key: int, concern: str, preference: str) -> str:
    """Reads the document `key`, and returns the reply line with its values.

    This sends the `find` command itself, because `find_one` ignores the preference `primary` on a direct connection.
    """
    options = {"readConcern": {"level": concern}, "$readPreference": {"mode": preference}}
    response = local().test.command({"find": collection, "filter": {"_id": key}, **options}, check=False)
    if not response["ok"]:
        return f"fail {response['codeName']}"
    return ok([value for document in response["cursor"]["firstBatch"] for value in document.get("list", [key])])


def ok(values: list[int]) -> str:
    """Returns the reply line for a successful operation with these values."""
    return " ".join(["ok", *map(str, values)])


def read_all() -> str:
    """Returns the reply line with all values, after waiting until this server has a marker written on the primary."""
    with connect(local().admin.command("hello").get("primary", "")) as primary:
        marker = primary.test.get_collection("markers", write_concern=WriteConcern("majority")).insert_one({})
    while not local().test.markers.find_one(marker.inserted_id):
        time.sleep(0.05)
    return ok([document["_id"] for document in local().test.values.find()])


def serve(w: str, read_concern: str, read_preference: str) -> None:
    """Answers each client request on standard input with one line. `w` is the write concern."""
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
    """Creates the replica set from these members, unless it exists. `timeout_s` is its election timeout."""
    for member in members:
        connect(member).admin.command("ping")  # waits until it listens
    if "setName" not in local().admin.command("hello"):
        timeout_ms = round(float(timeout_s) * 1000)
        config = {
            "_id": option(mongod(), "replSet").partition("/")[0],
            "members": [{"_id": index, "host": member} for index, member in enumerate(members)],
            "settings": {"electionTimeoutMillis": timeout_ms, "heartbeatIntervalMillis": min(2000, timeout_ms // 5)},
        }
        local().admin.command("replSetInitiate", config)


def step_down() -> None:
    """Asks this server to step down and stay out of elections for 3 s, and prints the outcome (docs/system-files.md).

    The usual 60 s could leave a majority without an eligible candidate.
    """
    try:
        response = local().admin.command("replSetStepDown", 3, secondaryCatchUpPeriodSecs=2, check=False)
        if response["ok"]:
            print("accepted: ok")
        elif response["codeName"] == "ExceededTimeLimit" and not has_electable_secondary():
            print("refused:", response["errmsg"])
        else:  # a secondary that needs more than our 2 s might have caught up within the usual 10 s
            print(f"{response['codeName']}: {response['errmsg']}")
    except PyMongoError as error:
        print(str(error).partition(", full error")[0])


def has_electable_secondary() -> bool:
    """Returns True if the replica set's configuration lets another member become the primary."""
    return len(local().admin.command("hello")["hosts"]) > 1  # it omits arbiters, and members with priority 0


def reconfigure(action: str, host: str) -> None:
    """Adds, promotes or removes one member, like `rs.add` and `rs.remove` in the shell. It is safe to repeat."""
    if not local().admin.command("hello")["isWritablePrimary"]:
        refuse("not the primary")
    config = local().admin.command("replSetGetConfig")["config"]
    old = {member["host"]: member for member in config["members"]}
    new = {name: member for name, member in old.items() if name != host or action != "remove"}
    if action != "remove":
        votes = int(action != "add_learner")
        unused_id = max(member["_id"] for member in old.values()) + 1
        new[host] = {"_id": unused_id, "host": host, **old.get(host, {}), "votes": votes, "priority": votes}
    if action == "promote":
        members = local().admin.command("replSetGetStatus")["members"]
        if not any(member["name"] == host and member["stateStr"] == "SECONDARY" for member in members):
            refuse(f"{host} is not a secondary yet")
    if new != old:
        config.update(members=list(new.values()), version=config["version"] + 1)
        response = local().admin.command("replSetReconfig", config, check=False)
        if not response["ok"]:
            if response["codeName"] in REFUSALS:
                refuse(response["errmsg"])
            sys.exit(response["errmsg"])


def refuse(reason: str) -> None:
    """Prints the reason, and exits with the status which says that the membership has certainly not changed."""
    print(reason, file=sys.stderr)
    sys.exit(REFUSED)


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
