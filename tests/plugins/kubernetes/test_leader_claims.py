"""A label or a Lease that may be stale neither hides a failover nor invents one."""

from __future__ import annotations

import pytest

from onethrone.plugins.kubernetes.cluster.leader_claims import LeaderClaims
from onethrone.plugins.kubernetes.cluster.pods import Pod
from onethrone.plugins.kubernetes.runs.leader_watch import holder_of


@pytest.fixture
def claims() -> LeaderClaims:
    claims = LeaderClaims("ab", "a", detect_s=30)
    for host in "ab":
        claims.on_pod(host, host, has_label=host == "a", is_ready=True)
    return claims


def leaders(claims: LeaderClaims, now_s: float, has_faults: bool = False) -> str:
    states = claims.states(now_s, has_faults=has_faults)
    return "".join(host for host, state in states.items() if state.role == "LEADING")


def test_the_newest_label_wins(claims: LeaderClaims) -> None:
    claims.on_pod("b", "b", has_label=True, is_ready=True)
    claims.on_pod("a", "a", has_label=True, is_ready=True)
    assert [leaders(claims, now_s) for now_s in (0, 100)] == ["b", "b"]
    assert claims.states(100, has_faults=False)["a"].extra == {"stale_label": True}


def test_a_pod_that_is_created_with_the_label_does_not_take_over(claims: LeaderClaims) -> None:
    claims.on_pod("b", "replacement", has_label=True, is_ready=True)
    assert leaders(claims, 0) == "a"


def test_a_deposed_leaders_label_only_counts_again_without_faults(claims: LeaderClaims) -> None:
    for has_label in (True, False):
        claims.on_pod("b", "b", has_label=has_label, is_ready=True)
    assert [leaders(claims, now_s, has_faults=True) for now_s in (0, 100)] == ["", ""]
    assert [leaders(claims, now_s) for now_s in (101, 130, 131)] == ["", "", "a"]


@pytest.mark.parametrize(("is_ready", "leader"), [(True, "a"), (False, "")])
def test_an_inherited_label_counts_once_it_has_lasted(claims: LeaderClaims, is_ready: bool, leader: str) -> None:
    claims.on_exit("a")
    claims.on_pod("a", "a", has_label=True, is_ready=is_ready)
    assert [leaders(claims, now_s) for now_s in (0, 9, 10)] == ["", "", leader]


def test_a_lease_that_is_not_renewed_has_no_leader() -> None:
    claims = LeaderClaims("ab", "a", detect_s=15)
    claims.claim("a", expires_s=15)
    assert [leaders(claims, now_s) for now_s in (14, 15, 100)] == ["a", "", ""]


@pytest.mark.parametrize(
    ("identity", "host"),
    [("db-1", "db-1"), ("db-10_5f0c", "db-10"), ("10.0.0.1:80", "db-1"), ("db-11", None), (None, None)],
)
def test_the_holder_of_a_lease_names_a_pod(identity: str | None, host: str | None) -> None:
    pods = {f"db-{n}": Pod("", f"db-{n}", f"uid{n}", "", "", (f"10.0.0.{n}",), "") for n in (1, 10)}
    assert holder_of({"spec": {"holderIdentity": identity}}, pods) == host
