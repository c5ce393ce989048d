"""Quorums, and how many voters they can do without: against every set of voters, one by one."""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import partial
from itertools import combinations

from hypothesis import given
from hypothesis import strategies as st

from onethrone.checker.model.quorums import Quorum
from tests.checker.referee.case import is_quorum

IsQuorum = Callable[[Collection[int]], bool]


@st.composite
def ensembles(draw: st.DrawFn) -> tuple[Quorum[int], IsQuorum]:
    """The same cluster for the checker and the referee."""
    voters = list(range(1, draw(st.integers(1, 6)) + 1))
    if draw(st.booleans()):
        return Quorum(voters), partial(is_quorum, {}, voters)
    groups: dict[str, list[int]] = {}
    for sid in voters:
        groups.setdefault(draw(st.sampled_from("abcd")), []).append(sid)
    weights = {sid: draw(st.integers(0, 3)) for sid in voters[1:] if draw(st.booleans())}
    rule = {"kind": "hierarchical", "groups": groups, "weights": {str(sid): w for sid, w in weights.items()}}
    return Quorum(voters, groups.values(), weights), partial(is_quorum, {"quorum": rule}, voters)


@given(ensembles(), st.lists(st.integers(0, 8)))
def test_a_quorum_is_what_the_page_says(both: tuple[Quorum[int], IsQuorum], sids: list[int]) -> None:
    quorum, by_the_page = both
    assert quorum.is_quorum(sids) is by_the_page(sids)


@given(ensembles())
def test_as_many_voters_may_be_missing_as_leave_a_quorum_whichever_they_are(both: tuple[Quorum[int], IsQuorum]) -> None:
    quorum, by_the_page = both
    voters = quorum.voters

    def holds(missing: int) -> bool:
        return all(by_the_page(voters - set(gone)) for gone in combinations(voters, missing))

    assert quorum.tolerated_failures() == max(missing for missing in range(len(voters) + 1) if holds(missing))
