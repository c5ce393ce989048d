"""The scripts of Redis Cluster.  They run on a server's host.  SLOT is a hash slot of the shard that is tested.

python3 redis_cluster.py serve SLOT               answer "write 7", "read 7" and "read_all", line by line
python3 redis_cluster.py poll SLOT                print this server's role in the shard, for each line of input
python3 redis_cluster.py settings                 print the settings in force
python3 redis_cluster.py form MEMBERS OTHERS      make a cluster of these lists of HOST:PORT
"""

import binascii
import itertools
import json
import os
import socket
import sys
import time
from typing import Any, NamedTuple

import redis
from redis_client import ERRORS, INFO, MAY_WRITE, call, config_get, connect, info, log_in
from redis_client import server as process

SLOTS = 16384
CONFIG = ("CONFIG", "GET", "*")
BUS_OFFSET = 10000
"""Redis 3 does not show the port of its cluster bus, which is always this far above the one for clients."""
SETTLING_S = 8
"""Maximum seconds to wait for a cluster that is being formed."""


class RedisClusterNode(NamedTuple):
    """A line of CLUSTER NODES. `shard` is the ID of the node's primary, which may be its own ID."""

    id: str
    bus_port: int
    flags: set[str]
    shard: str
    epoch: int
    slots: list[range]


def nodes_of(server: redis.Connection) -> tuple[RedisClusterNode, dict[str, RedisClusterNode]]:
    """Returns the server's own entry in CLUSTER NODES, and all entries by ID."""
    nodes = {}
    for line in call(server, "CLUSTER", "NODES").splitlines():
        name, address, flags, primary, _, _, epoch, _, *slots = line.split()
        ends = [part.split("-") for part in slots if not part.startswith("[")]
        ranges = [range(int(part[0]), int(part[-1]) + 1) for part in ends]
        endpoint, _, bus = address.partition(",")[0].partition("@")
        bus_port = int(bus) if bus else int(endpoint.rpartition(":")[2]) + BUS_OFFSET
        nodes[name] = RedisClusterNode(
            name, bus_port, {*flags.split(",")}, primary.strip("-") or name, int(epoch), ranges
        )
    return next(node for node in nodes.values() if "myself" in node.flags), nodes


def role(server: redis.Connection, slot: int) -> dict[str, Any]:
    """Returns the server's role in the shard that owns the slot, or an error if it has moved to another shard."""
    own, nodes = nodes_of(server)
    primary = nodes.get(own.shard, own)
    if not any(slot in part for part in primary.slots):
        return {"id": own.id} | ({"error": "it has migrated to another shard"} if primary.slots else {"role": "none"})
    if own is primary:
        return {"id": own.id, "role": "primary", "epoch": own.epoch}
    follows = info(server, "replication").get("master_link_status") == "up" and not primary.flags & {"fail", "fail?"}
    return {"id": own.id, "role": "replica" if follows else "none", "primary": primary.id}


def poll(slot: str) -> None:
    """Prints the server's role in the slot's shard as JSON, for each line of input."""
    server = None
    for _ in sys.stdin:
        try:
            server = server or connect(process(), INFO)
            answer = role(server, int(slot))
        except redis.BusyLoadingError:
            answer = {"role": "none"}
        except ERRORS as error:
            server, answer = None, {"error": str(error)}
        print(json.dumps(answer), flush=True)


def serve(slot: str) -> None:
    """Answers each client request on standard input. All values are in one set, whose key hashes to the slot."""
    tag = next(tag for tag in itertools.count() if binascii.crc_hqx(b"%d" % tag, 0) % SLOTS == int(slot))
    key, server = f"onethrone:{{{tag}}}", None
    for operation, *value in map(str.split, sys.stdin):
        is_sent = False
        try:
            server = server or connect(process(), MAY_WRITE)
            call(server, "READONLY")  # lets a replica answer, and finds a broken connection before a write
            if is_sent := operation == "write":
                call(server, "SADD", key, *value)
                print("ok", flush=True)
            elif value:
                found = value if call(server, "SISMEMBER", key, *value) else []
                print("ok", *found, flush=True)
            else:
                print("ok", *call(server, "SMEMBERS", key), flush=True)
        except redis.ResponseError as error:
            print("fail", str(error).split()[0], flush=True)
        except ERRORS as error:
            server = None
            print("info" if is_sent else "fail", type(error).__name__, flush=True)


def shards_of(members: list[str], others: list[str]) -> list[list[str]]:
    """Returns the shards of a new cluster, each with its primary first: `members`, and two or more of `others`."""
    count = max(2, len(others) // 2)
    return [members, *(others[first::count] for first in range(count))]


def planned(servers: list[str]) -> list[list[str]]:
    """Splits the servers into as many shards as can each have a replica, but at least three."""
    members = servers[:: max(3, len(servers) // 2)]
    return shards_of(members, [one for one in servers if one not in members])


def quorum(own: list[str], shards: list[list[str]], needs_all_slots: bool) -> int:
    """Returns how many servers of the other shards are certainly enough for the shard `own` to fail over and serve.

    This must hold whichever of them are primaries. A failover needs votes from a majority of all primaries, and the
    failed primary counts toward that total.
    """
    spare_votes = len(shards) - 1 - (len(shards) // 2 + 1)
    return sum(map(len, shards)) - len(own) - (min(0, spare_votes) if needs_all_slots else spare_votes)


def settled_nodes(server: redis.Connection) -> tuple[RedisClusterNode, dict[str, RedisClusterNode]]:
    """Returns the result of `nodes_of`, after waiting a few seconds for a cluster that is still being formed.

    During that time, the future replicas appear as primaries without slots.
    """
    for _ in range(SETTLING_S):
        own, nodes = nodes_of(server)
        if len(nodes) == 1 or all(nodes.get(node.shard, node).slots for node in nodes.values()):
            break
        time.sleep(1)
    return own, nodes


def settings() -> None:
    """Prints the running server's settings, ports and shard (or planned shard, in a new cluster) as JSON."""
    server = connect(process(), CONFIG)
    own, nodes = settled_nodes(server)
    config = config_get(server, "*")
    by_slot = {
        node.slots[0][0]: [one.id for one in nodes.values() if one.shard == node.id]
        for node in nodes.values()
        if node.slots
    }
    name = own.id
    if is_unformed := len(nodes) == 1 and not by_slot:
        shards, name = planned(os.getenv("ONETHRONE_MEMBERS", "").split()), os.getenv("ONETHRONE_SERVICE", "")
        by_slot = {SLOTS * number // len(shards): shard for number, shard in enumerate(shards)}
    values = {
        "node_timeout_ms": int(config["cluster-node-timeout"]),
        "min_replicas": int(config["min-replicas-to-write"]) if int(config["min-replicas-max-lag"]) else 0,
    }
    answer = {
        "settings": values,
        "client_port": int(config["port"]),
        "ports": [int(config["port"]), own.bus_port],
        "eligible": config.get("cluster-replica-no-failover", "no") == "no",
        "unformed": is_unformed,
    }
    for slot, shard in by_slot.items():
        if name in shard:
            needs_all_slots = config["cluster-require-full-coverage"] == "yes"
            values |= {"slot": slot, "quorum": quorum(shard, list(by_slot.values()), needs_all_slots)}
            answer["shard"] = f"the shard of slot {slot}"
    print(json.dumps(answer))


def form(members: str, others: str) -> None:
    """Forms a cluster like `redis-cli --cluster create`, but makes `members` the shard that owns the first slots."""
    shards = shards_of(members.split(","), others.split(","))
    parts = {one: one.split(":") for shard in shards for one in shard}
    addresses = {one: (socket.gethostbyname(host), int(port)) for one, (host, port) in parts.items()}
    servers = {one: log_in(process(), *address, CONFIG) for one, address in addresses.items()}
    for number, (primary, *_) in enumerate(shards):
        if not nodes_of(servers[primary])[0].slots:
            call(servers[primary], "CLUSTER", "SET-CONFIG-EPOCH", number + 1)
            slots = range(SLOTS * number // len(shards), SLOTS * (number + 1) // len(shards))
            call(servers[primary], "CLUSTER", "ADDSLOTS", *slots)
    for one, other in itertools.combinations(servers, 2):
        if nodes_of(servers[other])[0].id not in nodes_of(servers[one])[1]:
            call(servers[one], "CLUSTER", "MEET", *addresses[other])
    for primary, *replicas in shards:
        for replica in (one for one in replicas if "slave" not in nodes_of(servers[one])[0].flags):
            call(servers[replica], "CLUSTER", "REPLICATE", nodes_of(servers[primary])[0].id)
    for one, server in servers.items():  # a primary votes only for a server that it knows as a replica
        if sum("slave" in node.flags for node in nodes_of(server)[1].values()) < len(servers) - len(shards):
            raise OSError(f"{one} does not know about all replicas yet")


if __name__ == "__main__":
    try:
        globals()[sys.argv[1]](*sys.argv[2:])
    except ERRORS as error:
        sys.exit(str(error))
