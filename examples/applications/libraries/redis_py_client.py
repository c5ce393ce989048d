"""Writes through redis-py, which asks the Sentinels for the primary."""

import os

from redis.sentinel import Sentinel
from requests_loop import IS_TUNED, serve

KEY = os.environ["ONETHRONE_NAME"]
SETTINGS = {"socket_timeout": 1, "socket_connect_timeout": 1} if IS_TUNED else {}

addresses = [address.split(":") for address in os.environ["ONETHRONE_COORDINATORS"].split(",")]
sentinel = Sentinel([(host, int(port)) for host, port in addresses], **SETTINGS)
primary = sentinel.master_for("main", decode_responses=True)

serve(lambda value: primary.rpush(KEY, value), lambda: primary.lrange(KEY, 0, -1))
