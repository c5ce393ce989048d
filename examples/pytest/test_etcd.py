"""etcd3gw against three etcd members, with operations and a promise of our own."""

from collections.abc import Iterable, Iterator

import etcd3gw
import pytest

import onethrone


def connect(endpoint: onethrone.Endpoint) -> etcd3gw.Etcd3Client:
    return etcd3gw.client(endpoint.host, endpoint.port, timeout=30)


def reads_see_the_last_put(ops: Iterable[onethrone.Op]) -> Iterator[onethrone.Violation]:
    """A read returns what was put last."""
    put = None
    for op in ops:
        if (op.type, op.f) == ("ok", "put"):
            put = op
        elif (op.type, op.f) == ("ok", "get") and put and op.value != put.value:
            yield onethrone.Violation(f"read {op.value!r} after {put.value!r} was put", ops=[put, op])


@pytest.mark.onethrone(system="etcd", hosts="lab:3", promises=[reads_see_the_last_put])
def test_the_old_leader_sees_what_was_put_while_it_was_dead(cluster: onethrone.Cluster) -> None:
    old = cluster.leader()
    with cluster.kill(old):
        new = cluster.wait_for_leader(other_than=old)
        with cluster.operation("put", "blue"):
            connect(cluster.endpoint(new)).put("color", "blue")
    cluster.wait_for_convergence()
    with cluster.operation("get") as op:
        op.value = b"".join(connect(cluster.endpoint(old)).get("color")).decode()
