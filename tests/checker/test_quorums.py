"""Quorums, and how many voters they can do without: against every set of voters, one by one."""

from __future__ import annotations

from itertools import combinations

from hypothesis import given
from hypothesis import strategies as st

from onethrone.checker.quorums import Quorum
from tests.checker.referee.cluster import Ensemble


@st.composite
def ensembles(draw: st.DrawFn) -> tuple[Quorum, Ensemble]:
    """The same ensemble for both judges."""
    voters = list(range(1, draw(st.integers(1, 6)) + 1))
    run = {"ensemble": {f"n{sid}": {"sid": sid} for sid in voters}}
    if draw(st.booleans()):
        return Quorum(voters), Ensemble.of(run)
    groups: dict[str, list[int]] = {}
    for sid in voters:
        groups.setdefault(draw(st.sampled_from("abcd")), []).append(sid)
    weights = {sid: draw(st.integers(0, 3)) for sid in voters[1:] if draw(st.booleans())}
    rule = {"kind": "hierarchical", "groups": groups, "weights": {str(sid): w for sid, w in weights.items()}}
    return Quorum(voters, groups.values(), weights), Ensemble.of(run | {"quorum": rule})


@given(ensembles(), st.lists(st.integers(0, 8)))
def test_a_quorum_is_what_the_page_says(both: tuple[Quorum, Ensemble], sids: list[int]) -> None:
    quorum, ensemble = both
    assert quorum.is_quorum(sids) is ensemble.is_quorum(sids)


@given(ensembles())
def test_as_many_voters_may_be_missing_as_leave_a_quorum_whichever_they_are(both: tuple[Quorum, Ensemble]) -> None:
    quorum, ensemble = both
    voters = quorum.voters

    def holds(missing: int) -> bool:
        return all(ensemble.is_quorum(voters - set(gone)) for gone in combinations(voters, missing))

    assert quorum.tolerated_failures() == max(missing for missing in range(len(voters) + 1) if holds(missing))
