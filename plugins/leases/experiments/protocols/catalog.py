"""The protocol of each lock service."""

from onethrone.plugins.leases.experiments.protocols.etcd import EtcdProtocol
from onethrone.plugins.leases.experiments.protocols.interface import StoreProtocol
from onethrone.plugins.leases.experiments.protocols.kubernetes import KubernetesProtocol
from onethrone.plugins.leases.experiments.protocols.postgres import PostgresProtocol
from onethrone.plugins.leases.experiments.protocols.redis import RedisProtocol
from onethrone.plugins.leases.experiments.protocols.zookeeper import ZooKeeperProtocol

PROTOCOLS: dict[str, type[StoreProtocol]] = {
    "redis": RedisProtocol,
    "etcd": EtcdProtocol,
    "zookeeper": ZooKeeperProtocol,
    "kubernetes": KubernetesProtocol,
    "postgres": PostgresProtocol,
}
