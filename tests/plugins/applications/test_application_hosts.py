"""An application with a command is a service with a host of its own, whatever the system."""

from __future__ import annotations

import json
from typing import Any
from urllib.parse import urlsplit

import msgspec
import pytest

from onethrone.harness import UsageError
from onethrone.harness.plan.schema import HostsPlan, Plan, ensemble_of, roles_of, system_of
from onethrone.harness.runs.cluster import spec_with_services
from onethrone.harness.runs.platform import check_possible
from onethrone.harness.runs.scheduling.run_schedule import generate, run_op_value
from onethrone.harness.systems import registry
from onethrone.harness.util import masking
from onethrone.nemesis.faults import FaultSpec, resolve
from onethrone.plugins.applications.plan.schema import ApplicationPlan
from onethrone.plugins.attach.plan import AttachPlan


def plan_for(system: str, **keys: Any) -> Plan:
    application = ApplicationPlan(command="node client.js", **keys)
    return Plan(system=system, hosts=HostsPlan(make="lab:3")).replace(applications=(application,))


def environment(plan: Plan) -> dict[str, str]:
    configuration = system_of(plan).profile().services[-1].read_files()["commands.json"]
    return dict(json.loads(configuration)["env"])


@pytest.mark.parametrize(
    ("system", "variable", "value"),
    [
        ("etcd", "SERVERS", "n1:2379,n2:2379,n3:2379"),
        ("etcd", "COORDINATORS", ""),
        ("redis-sentinel", "COORDINATORS", "sentinel1:26379,sentinel2:26379,sentinel3:26379"),
        ("redis-sentinel", "PROXY", ""),
        ("patroni", "URL", "postgresql://postgres@n1:5432,n2:5432,n3:5432/postgres?target_session_attrs=read-write"),
        ("mongodb", "URL", "mongodb://n1:27017,n2:27017,n3:27017/?replicaSet=rs"),
    ],
)
def test_variables_say_where_the_cluster_is(system: str, variable: str, value: str) -> None:
    assert environment(plan_for(system))[f"ONETHRONE_{variable}"] == value


LOGINS = {
    "nats": ("onethrone", "onethrone", 4222),
    "patroni": ("postgres", None, 5432),
    "rabbitmq": ("guest", "guest", 5672),
    "vault": ("token", "onethrone-application", 8200),
}
WITHOUT_LOGIN = (
    *("consul", "etcd", "kafka", "kraft", "mongodb", "nomad", "onethrone", "ovsdb", "pysyncobj", "redis-cluster"),
    *("redis-sentinel", "zookeeper"),
)


@pytest.mark.parametrize("system", registry.names())
def test_a_client_program_gets_the_login_and_reports_do_not(system: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(masking, "_masks", [masking.Mask(())])
    url = environment(plan_for(system))["ONETHRONE_URL"]
    if system in WITHOUT_LOGIN:
        assert "@" not in url
        return
    user, password, port = LOGINS[system]  # a new system belongs in one of the two lists
    first = urlsplit(url.partition(",")[0])
    assert (first.username, first.password, first.hostname, first.port) == (user, password, "n1", port)
    if password:
        assert url.count(f":{password}@") == 3
        assert password not in masking.masked(f"cannot connect to {url}")
    assert masking.masked(f"onethrone run as {user}") == f"onethrone run as {user}"


@pytest.mark.parametrize("system", ["rabbitmq", "vault"])
def test_servers_that_somebody_else_configured_do_not_have_our_login(system: str) -> None:
    settings = registry.load(system).Settings(own_login=False)
    assert environment(plan_for(system).replace(system_settings=settings))["ONETHRONE_URL"] == ""


def test_env_takes_our_variables_and_masks_those_of_the_user(monkeypatch: pytest.MonkeyPatch) -> None:
    plan = plan_for("etcd", name="shop", env={"DSN": "${ONETHRONE_NAME}:${SHOP_PASSWORD}"})
    with pytest.raises(UsageError, match=r"\$\{SHOP_PASSWORD\}, which is not set"):
        environment(plan)
    monkeypatch.setenv("SHOP_PASSWORD", "Xk29-pw-of-shop")
    assert environment(plan)["DSN"] == "shop:Xk29-pw-of-shop"
    assert masking.masked("shop:Xk29-pw-of-shop") == "shop:***************"


def test_no_server_uses_an_application_even_if_its_command_has_that_name() -> None:
    plan = plan_for("redis-sentinel", name="python3")
    assert run_op_value(plan, system_of(plan), ensemble_of(plan))["ensemble"]["python3"]["used_by"] == []


@pytest.mark.parametrize("system", ["etcd", "redis-sentinel"])
def test_an_isolated_leader_loses_the_application(system: str) -> None:
    plan = plan_for(system)
    view = msgspec.structs.replace(roles_of(plan, system_of(plan)), leader="n2")
    grudge = resolve(FaultSpec("f1", "partition", 0.0, 1.0, "leader", shape="isolate"), view, seed=0).grudge
    assert grudge
    assert "app" in grudge["n2"]
    assert list(grudge["app"]) == ["n2"]


@pytest.mark.parametrize(("limit_s", "max_error_rate", "warm_up_s"), [(None, None, 60), (None, 0, 1), (90, None, 1)])
def test_a_run_with_enough_time_measures_the_usual_error_rate_first(
    limit_s: float | None, max_error_rate: float | None, warm_up_s: float
) -> None:
    plan = plan_for("etcd", max_error_rate=max_error_rate).with_key("time.limit_s", limit_s)
    schedule = generate(plan, system_of(plan), {"nft"}).schedule
    assert schedule.warm_up_s == warm_up_s <= schedule.faults[0].at_s


def test_only_a_lab_has_a_host_for_the_application() -> None:
    assert spec_with_services(plan_for("etcd")).names == ("n1", "n2", "n3", "app")
    with pytest.raises(UsageError, match=r"only a lab .* the application app"):
        spec_with_services(plan_for("etcd").replace(hosts=HostsPlan(names=("a", "b", "c"))))
    with pytest.raises(UsageError, match="an attached run cannot create"):
        check_possible(plan_for("etcd").replace(attach=AttachPlan(unit="etcd")))
