"""etcd3gw against three etcd members, with custom operations and a custom guarantee."""

import contextlib
from collections.abc import Iterable, Iterator

import etcd3gw
import pytest
from etcd3gw.exceptions import Etcd3Exception

import onethrone


def connect(endpoint: onethrone.Endpoint) -> etcd3gw.Etcd3Client:
    return etcd3gw.client(endpoint.host, endpoint.port, timeout=30)


def put(cluster: onethrone.Cluster, host: str, color: str) -> bool:
    """Returns whether the put succeeded. It can fail if the leader changes during the request."""
    with contextlib.suppress(Etcd3Exception), cluster.operation("put", color, server=host):
        return connect(cluster.endpoint(host)).put("color", color)
    return False


def get(cluster: onethrone.Cluster, host: str) -> bool:
    """Returns whether the read succeeded. The guarantee below checks the value."""
    with contextlib.suppress(Etcd3Exception), cluster.operation("get", server=host) as op:
        op.value = b"".join(connect(cluster.endpoint(host)).get("color")).decode()
        return True
    return False


def reads_see_the_last_put(ops: Iterable[onethrone.Op]) -> Iterator[onethrone.Violation]:
    """A read returns what was put last."""
    last = None
    for op in ops:
        if (op.type, op.f) == ("ok", "put"):
            last = op
        elif (op.type, op.f) == ("ok", "get") and last and op.value != last.value:
            yield onethrone.Violation(f"read {op.value!r} after {last.value!r} was put", ops=[last, op])


@pytest.mark.onethrone(system="etcd", hosts="lab:3", guarantees=[reads_see_the_last_put])
def test_the_old_leader_sees_what_was_put_while_it_was_dead(cluster: onethrone.Cluster) -> None:
    old = cluster.leader()
    with cluster.kill(old):
        new = cluster.wait_for_leader(other_than=old)
        cluster.wait_until(lambda: put(cluster, new, "blue"), timeout_s=120)
    cluster.wait_for_convergence()
    cluster.wait_until(lambda: get(cluster, old), timeout_s=120)
