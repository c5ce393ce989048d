"""Connects the API and the worker to the Redis primary."""

import os

from redis.sentinel import Sentinel

addresses = [address.split(":") for address in os.environ["SENTINELS"].split(",")]
sentinel = Sentinel([(host, int(port)) for host, port in addresses], socket_timeout=1)
primary = sentinel.master_for("main", decode_responses=True)
