"""The coverage points that a campaign can miss: those in the sources, except the unreachable ones."""

from __future__ import annotations

from onethrone.harness.simulator import coverage_points


def test_the_branches_that_a_simulation_should_reach_have_coverage_points_in_the_core_and_in_the_world() -> None:
    core = {
        "round-jump",
        "joined-out-of-election",
        "epoch-answered-minus-one",
        "truncation",
        "better-vote-in-finalize-wait",
        "quorum-lost-while-leading",
        "no-quorum-in-time",
        "leader-silent",
        "snapshot-sync",
        "log-compacted",
    }
    world = {"half-open", "write-lost-in-a-crash", "write-kept-in-a-crash", "cut-in-the-middle"}
    assert core | world <= coverage_points.all_points()


def test_unreached_points_are_listed_except_the_unreachable_ones() -> None:
    assert coverage_points.UNREACHABLE.keys() <= coverage_points.all_points()
    assert set(coverage_points.unreached([])) == coverage_points.all_points() - coverage_points.UNREACHABLE.keys()
    assert "round-jump" not in coverage_points.unreached(["round-jump"])
    assert coverage_points.unreached(coverage_points.all_points()) == []
