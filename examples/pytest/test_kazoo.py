"""kazoo against three ZooKeeper servers."""

from collections.abc import Iterator

import pytest
from kazoo.client import KazooClient

import onethrone


@pytest.fixture
def client(cluster: onethrone.Cluster) -> Iterator[KazooClient]:
    retry = {"max_tries": -1, "max_delay": 1, "deadline": 60}
    client = KazooClient(",".join(cluster.endpoints()), timeout=30, connection_retry=retry, command_retry=retry)
    client.start()
    yield client
    client.stop()
    client.close()


@pytest.mark.onethrone(system="zookeeper", hosts="lab:3")
def test_the_session_survives_a_failover(cluster: onethrone.Cluster, client: KazooClient) -> None:
    client.create("/worker", b"idle", ephemeral=True)
    old = cluster.leader()
    with cluster.partition(old):
        cluster.wait_for_leader(other_than=old)
        client.retry(client.set, "/worker", b"busy")
    cluster.wait_for_convergence()
    value, stat = client.retry(client.get, "/worker")
    assert (value, stat.ephemeralOwner) == (b"busy", client.client_id[0])
