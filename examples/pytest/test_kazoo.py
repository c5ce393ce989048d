"""kazoo against three ZooKeeper servers."""

import contextlib
from collections.abc import Iterator

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NodeExistsError

import onethrone


@pytest.fixture
def client(cluster: onethrone.Cluster) -> Iterator[KazooClient]:
    retry = {"max_tries": -1, "max_delay": 1, "deadline": 120}
    client = KazooClient(",".join(cluster.endpoints()), timeout=60, connection_retry=retry, command_retry=retry)
    client.start(timeout=120)
    yield client
    client.stop()
    client.close()


@pytest.mark.onethrone(system="zookeeper", hosts="lab:3")
def test_the_session_survives_a_failover(cluster: onethrone.Cluster, client: KazooClient) -> None:
    with contextlib.suppress(NodeExistsError):  # raised by a retry if the first response was lost
        client.retry(client.create, "/worker", b"idle", ephemeral=True)
    old = cluster.leader()
    with cluster.partition(old):
        cluster.wait_for_leader(other_than=old)
        client.retry(client.set, "/worker", b"busy")
    cluster.wait_for_convergence()
    value, _ = client.retry(client.get, "/worker")  # an ephemeral node would be gone if the session had expired
    assert value == b"busy"
