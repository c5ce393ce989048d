"""The lookup for each lock service."""

from __future__ import annotations

from onethrone.plugins.leases.injector.lookups.etcd import EtcdLookup
from onethrone.plugins.leases.injector.lookups.interface import Lookup
from onethrone.plugins.leases.injector.lookups.kubernetes import KubernetesLookup
from onethrone.plugins.leases.injector.lookups.postgres import PostgresLookup
from onethrone.plugins.leases.injector.lookups.redis import RedisLookup
from onethrone.plugins.leases.injector.lookups.zookeeper import ZooKeeperLookup

LOOKUPS: dict[str, type[Lookup]] = {
    "redis": RedisLookup,
    "etcd": EtcdLookup,
    "zookeeper": ZooKeeperLookup,
    "kubernetes": KubernetesLookup,
    "postgres": PostgresLookup,
}
