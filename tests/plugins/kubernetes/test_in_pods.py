"""Systems in pods use the user's coordinators, and give advice about pods."""

from __future__ import annotations

import pytest

from onethrone.harness import UsageError
from onethrone.harness.plan.schema import HostsPlan, Plan, roles_of, system_of
from onethrone.plugins.attach.system import WHERE
from onethrone.plugins.kubernetes.cluster import coordinators
from onethrone.plugins.kubernetes.plan.schema import KubernetesPlan
from onethrone.plugins.kubernetes.systems.in_pods import reworded

MEMBERS = ("db-0", "db-1", "db-2")


@pytest.mark.parametrize(
    ("system", "listed", "services", "deciding"),
    [
        ("patroni", ("api-server",), ("api-server",), ("api-server",)),
        ("redis-sentinel", MEMBERS, (), MEMBERS),
        ("etcd", ("operator-1",), ("operator-1",), ()),
    ],
)
def test_the_listed_hosts_replace_the_systems_own_services(
    system: str, listed: tuple[str, ...], services: tuple[str, ...], deciding: tuple[str, ...]
) -> None:
    plan = Plan(system=system, hosts=HostsPlan(names=MEMBERS)).replace(
        kubernetes=KubernetesPlan(coordinator_hosts=listed)
    )
    roles = roles_of(plan, system_of(plan))
    assert (roles.services, roles.coordinators) == (services, deciding)


def test_only_the_workload_that_the_servers_use_counts_toward_a_quorum() -> None:
    plan = KubernetesPlan(coordinator_hosts=("api-server", "etcd-0", "etcd-1", "etcd-operator-1"))
    assert coordinators.deciding(plan, ["etcd-1"]) == ("etcd-0", "etcd-1")
    assert coordinators.deciding(plan, []) == plan.coordinator_hosts
    with pytest.raises(UsageError, match="Write coordinators ="):
        coordinators.deciding(KubernetesPlan(), [])


@pytest.mark.parametrize(("name", "advice"), [("api-server", 'Add "api-server"'), ("etcd.infra", "NAMESPACE:SELECTOR")])
def test_a_coordinator_that_is_not_a_host_is_refused(name: str, advice: str) -> None:
    with pytest.raises(UsageError, match=advice):
        coordinators.hosts_of(name, [], {})


def test_only_errors_about_attached_servers_are_reworded() -> None:
    error = UsageError("not etcd", where=WHERE, remedy="Specify the unit, container or process that runs etcd.")
    assert str(reworded(error)).startswith("[kubernetes]: not etcd\n  Set `members` and `container`")
    other = UsageError("no such key", where="thing.toml")
    assert reworded(other) is other
