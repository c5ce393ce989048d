"""The protocol of each lock service."""

from onethrone.plugins.leases.experiments.protocols.interface import StoreProtocol
from onethrone.plugins.leases.experiments.protocols.redis import RedisProtocol

PROTOCOLS: dict[str, type[StoreProtocol]] = {
    "redis": RedisProtocol,
}
