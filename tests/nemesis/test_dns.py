"""The kind `dns` as data (nemesis/fault_types/dns.py)."""

from __future__ import annotations

from typing import Any

import pytest

from onethrone.nemesis.faults import FAULT_TYPES, FaultSpec, mistakes, resolve
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.targets import ClusterView

VIEW = ClusterView(("n1", "n2", "n3"), leader="n2")
ADDRESSES = {host: [f"10.42.0.{host[1]}"] for host in VIEW.servers}


def dns(targets: str = "leader", **params: Any) -> FaultSpec:
    return FaultSpec("f2", "dns", 2.0, 1.0, targets, params={"answer": "nxdomain"} | params)


@pytest.mark.parametrize(
    ("fault", "view", "names"),
    [
        (dns(), VIEW, {"n2": ["n1", "n2", "n3"]}),
        (dns("followers", names="leader"), VIEW, {"n1": ["n2"], "n3": ["n2"]}),
        (dns(names="n3"), ClusterView(VIEW.servers, "n2", broken=frozenset(["n3"])), {"n2": ["n3"]}),
    ],
)
def test_its_effect_says_who_gets_wrong_answers_for_whom(fault: FaultSpec, view: ClusterView, names: object) -> None:
    value = resolve(fault, view, 1).value("start")
    assert (value["effects"], "grudge" in value) == ([{"names": names}], False)


def test_without_a_name_to_hit_it_hits_nobody() -> None:
    assert resolve(dns(names="leader except n2"), VIEW, 1).hosts == ()


def test_the_history_and_the_report_say_whose_address_a_stale_answer_gave() -> None:
    fault = dns(answer="stale", names="n1", address="swap")
    stale = resolve(fault, VIEW, 1).requests(ADDRESSES)["n2"]["addresses"]
    evidence = {"n2": {"names": {"etcd1": "n1"}, "addresses": stale, "owners": {"n1": "n2"}}}
    fields = FAULT_TYPES["dns"].verified_fields(fault.params, evidence)
    assert (fields["lookups"]["addresses"], fields["lookups"]["owners"]) == ({"etcd1": "10.42.0.2"}, {"etcd1": "n2"})
    assert FAULT_TYPES["dns"].describe(True, ["n3"], fields) == "DNS lookups of etcd1 on n3 resolve to n2"


@pytest.mark.parametrize(
    ("params", "text"),
    [
        ({"answer": "slow"}, "needs the parameter delay_s"),
        ({"delay_s": 1}, 'only applies to answer = "slow"'),
        ({"address": "swap"}, 'only applies to answer = "stale"'),
        ({"names": "etcd1"}, "unknown target 'etcd1'"),
        ({"names": ["n1"]}, "is not a valid target"),
    ],
)
def test_wrong_parameters_are_named(params: dict[str, Any], text: str) -> None:
    assert text in str(mistakes(dns(**params))[0])


def test_its_names_are_checked_and_inherited_like_targets() -> None:
    faults = (FaultSpec("f1", "kill", 1.0, 1.0, "follower"), dns(names="@f1, n7"))
    schedule = Schedule(
        seed=1, servers=3, warm_up_s=1, majority_at_s=4, full_recovery_at_s=5, duration_s=6, faults=faults
    )
    assert "n7" in schedule.unknown_hosts(VIEW.servers)[0].message
    assert schedule.only(faults[1:]).faults[0].params["names"] == "follower, n7"
