"""Effects as bits: they convert back to the same tuples, and no two of them share a bit."""

from __future__ import annotations

import doctest
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

import onethrone.checker.fault_effects
from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.fault_effects import ON_HOSTS, ON_LINKS, Effect, Effects, InvalidEffect
from onethrone.checker.schema import EnsembleSettings, RunOp, ServerEntry

HOSTS = ["n1", "n2", "n3"]

host = st.sampled_from(HOSTS)
to_tuples = st.one_of(
    st.tuples(st.sampled_from(ON_HOSTS), host),
    st.tuples(st.sampled_from(ON_LINKS), host, host).filter(lambda atom: atom[1] != atom[2]),
    st.tuples(st.just("unknown"), st.sampled_from(["gremlins", "heat"])),
)


def listed_effects(atom: Effect) -> dict[str, Any]:
    kind, *where = atom
    if kind == "unknown":
        return {where[0]: True}
    return {kind: where} if len(where) == 1 else {kind: {where[0]: [where[1]]}}


@given(st.frozensets(to_tuples), st.frozensets(to_tuples))
def test_sets_of_effects_are_what_sets_of_tuples_are(a: frozenset[Effect], b: frozenset[Effect]) -> None:
    effects = Effects(HOSTS)
    x, y = effects.parse(map(listed_effects, sorted(a))), effects.parse(map(listed_effects, sorted(b)))
    assert effects.to_tuples(x) == a
    assert effects.to_tuples(x | y) == a | b
    assert effects.to_tuples(x & y) == a & b
    assert effects.to_tuples(x & ~y) == a - b
    assert set(effects.hosts_in(x)) == {atom[1] for atom in a if atom[0] == "down"}
    assert set(effects.hosts_in(effects.paused(x))) == {atom[1] for atom in a if atom[0] == "paused"}
    hit = {host for host in HOSTS for atom in a if atom[0] == "unknown" or (atom[0] in ON_HOSTS and atom[1] == host)}
    assert set(effects.hosts_in(effects.unhealthy(x))) == hit
    for name in HOSTS:
        about = {atom for atom in a if atom[0] != "unknown" and atom[1] == name}
        assert effects.to_tuples(x & effects.all_on(name)) == about


@given(st.frozensets(to_tuples), st.booleans())
def test_hosts_are_apart_by_what_is_said_of_their_links(a: frozenset[Effect], degraded: bool) -> None:
    effects = Effects(HOSTS)
    cut = {atom[1:] for atom in a if atom[0] == "drops" or (degraded and atom[0] == "degraded")}
    one_way, both_ways = effects.cut_links(effects.parse(map(listed_effects, sorted(a))), degraded)
    for name, from_one, from_both in zip(HOSTS, one_way, both_ways, strict=True):
        ways = {other: {(name, other), (other, name)} & cut for other in HOSTS}
        assert set(effects.hosts_in(from_one)) == {other for other in HOSTS if ways[other]}
        assert set(effects.hosts_in(from_both)) == {other for other in HOSTS if len(ways[other]) == 2}


def test_the_cluster_state_lists_its_effects_as_tuples() -> None:
    cluster = ClusterState(
        RunOp({name: ServerEntry(sid) for sid, name in enumerate(HOSTS, 1)}, EnsembleSettings(100, 5, 2))
    )
    for effect, expected in (({"paused": ["n2"]}, {("paused", "n2")}), ({}, set())):
        cluster.fault_state.possible = cluster.fault_state.sure = cluster.effects.parse([effect])
        assert cluster.possible == cluster.sure == expected


def test_a_host_always_reaches_itself() -> None:
    effects = Effects(HOSTS)
    assert effects.to_tuples(effects.parse([{"drops": {"n1": ["n1", "n2"]}}])) == {("drops", "n1", "n2")}


@pytest.mark.parametrize(
    ("effect", "expected"),
    [
        ({"down": {"n1": []}}, "'down' takes a list of hosts"),
        ({"drops": ["n1"]}, "'drops' takes an object of host -> list of hosts"),
        ({"drops": {"n1": "n2"}}, "'drops' takes an object of host -> list of hosts"),
        ({"down": ["n7"]}, "'n7' is not a host"),
        ({"down": [["n1"]]}, r"\['n1'\] is not a host"),
        ({"degraded": {"n7": ["n1"]}}, "'n7' is not a host"),
    ],
)
def test_effects_that_are_malformed_are_refused(effect: dict[str, Any], expected: str) -> None:
    with pytest.raises(InvalidEffect, match=expected):
        Effects(HOSTS).parse([effect])


def test_the_example_of_the_module_is_true() -> None:
    assert doctest.testmod(onethrone.checker.fault_effects).failed == 0
