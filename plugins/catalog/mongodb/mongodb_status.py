"""Asks the MongoDB server on this host about itself.

python3 status.py poll        for each line of input, print its state, its term, and whom it takes for the primary
python3 status.py members     print the members in its own configuration
python3 status.py settings    print the settings in force
"""

import json
import sys
from typing import TYPE_CHECKING, Any

from pymongo.errors import PyMongoError

from onethrone import on_host

if TYPE_CHECKING:
    from onethrone.plugins.catalog.mongodb.mongodb_client import connect, mongod, option
else:
    from client import connect, mongod, option

UNAUTHORIZED, NOT_YET_INITIALIZED = 13, 94
HEARTBEAT_TIMEOUT_S = 10
"""MongoDB's default heartbeat timeout, which the deadlines already allow for."""


def poll() -> None:
    """Prints the server's state, term and primary as JSON for each line of input.

    The primary does not come from the status's member list, which can show two primaries and be half a minute old.
    """
    admin = connect(serverSelectionTimeoutMS=1000).admin
    for _ in sys.stdin:
        try:
            status, hello = admin.command("replSetGetStatus", check=False), admin.command("isMaster")
            answer = {"state": status.get("myState", 0), "term": status.get("term"), "primary": hello.get("primary")}
            print(json.dumps(answer) if status["ok"] or status["code"] != UNAUTHORIZED else "unauthorized", flush=True)
        except PyMongoError as error:
            print(type(error).__name__, flush=True)


def members() -> None:
    """Prints each member in this server's own configuration, followed by "learner" if it has no vote.

    It reads the configuration directly, because replSetGetConfig hides that a `newlyAdded` member has no vote yet.
    """
    for config in connect().local.system.replset.find():
        for member in config["members"]:
            print(member["host"], "" if member["votes"] and not member.get("newlyAdded") else "learner")


def settings() -> None:
    """Prints the running server's settings and ports as JSON."""
    process = on_host.find("mongod")
    name = option(process, "replSet").partition("/")[0]
    if not process.ports:
        sys.exit("mongod is not listening yet")
    if not name:
        answer: dict[str, Any] = {"votes": False}
    else:
        answer = {"ports": mongod().ports, "client_port": mongod().ports[0], **replica_set_settings()}
        answer.setdefault("settings", {})["replica_set"] = name
    print(json.dumps(answer))


def replica_set_settings() -> dict[str, Any]:
    """Returns the part of the output of `settings` that comes from the replica set's configuration."""
    admin = connect(serverSelectionTimeoutMS=5000).admin
    response = admin.command("replSetGetConfig", allowable_errors=[NOT_YET_INITIALIZED])
    if not response["ok"]:
        return {"unformed": True}
    config, me = response["config"], admin.command("isMaster").get("me")
    voters = [member for member in config["members"] if member["votes"]]
    own = next((member for member in config["members"] if member["host"] == me), None)
    if own is None:
        return {"votes": False}
    timeouts = config["settings"]
    election_s = timeouts["electionTimeoutMillis"] / 1000
    build = admin.command("buildInfo")
    is_recent = build["versionArray"][0] >= 8
    notes = []
    if own["votes"] and not own["priority"] and is_current(own):
        notes.append(f"{me} has priority 0, so it never becomes the primary")
    answer: dict[str, Any] = {
        "settings": {"election_s": election_s, "all_from_8": is_recent, "minority": (len(voters) - 1) // 2},
        "releases": {"MongoDB": build["version"]},
        "names": [me],
        "voters": len(voters),
        "votes": bool(own["votes"]),
        "has_data": not own["arbiterOnly"],
        "delay_s": delay_s(own),
        "notes": notes,
    }
    if len({member["priority"] for member in voters if member["priority"]}) > 1:
        answer["settings"]["equal_priorities"] = False
    if timeouts["heartbeatTimeoutSecs"] > HEARTBEAT_TIMEOUT_S:
        answer["settings"]["extra_heartbeat_s"] = timeouts["heartbeatTimeoutSecs"] - HEARTBEAT_TIMEOUT_S
    if not all(map(is_current, voters)):  # a majority of the voters can then be too few for a write
        answer["settings"] |= {"w": "1", "read_concern": "local", "all_voters_store": False}
        answer["notes"] += [
            ("an arbiter or a delayed member has a vote, so clients write with w = 1, and durability is not enforced")
        ]
    return answer


def is_current(member: dict[str, Any]) -> bool:
    """Returns True if a member stores each write right away, so it is neither an arbiter nor delayed."""
    return not (member["arbiterOnly"] or delay_s(member))


def delay_s(member: dict[str, Any]) -> int:
    """Returns how many seconds a member waits before it applies a write. MongoDB 5.0 renamed this setting."""
    return int(member.get("secondaryDelaySecs") or member.get("slaveDelay") or 0)


if __name__ == "__main__":
    globals()[sys.argv[1]]()
