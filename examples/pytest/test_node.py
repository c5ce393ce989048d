"""Tests an application's own leader election: three replicas of node.py compete for a lease in Redis."""

import pytest

import onethrone

PACKAGES = ["redis==6.4.0", "async-timeout==5.0.1"]


@pytest.mark.onethrone(store="redis", candidate="python3 node.py", pypi=PACKAGES, lease_time_s=4)
def test_another_replica_takes_over(cluster: onethrone.Cluster) -> None:
    old = cluster.leader()
    with cluster.kill(old):
        cluster.wait_for_leader(other_than=old)
    # Onethrone now checks that no two replicas ever worked as leader at the same time.
