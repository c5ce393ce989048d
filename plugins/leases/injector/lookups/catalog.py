"""The lookup for each lock service."""

from __future__ import annotations

from onethrone.plugins.leases.injector.lookups.interface import Lookup
from onethrone.plugins.leases.injector.lookups.redis import RedisLookup

LOOKUPS: dict[str, type[Lookup]] = {
    "redis": RedisLookup,
}
