"""Excerpts from the logs of our own runs, against the outages in those runs' histories.

`make suite NAME=outages` tries more.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.plugins.incidents.analysis.summary_file import Incident, Leader, LeaderGap
from tests.plugins.incidents.importer.outages import Outage, compare, import_incident

EXCERPTS = Path(__file__).parent / "excerpts"
OUTAGES = {
    "nomad-grep-elect": [
        (-0.97, 0.58, 0.62, -1.11),
        (17.52, 20.16, 20.26, 17.47),
        (26.92, 28.89, 28.89, 26.34),
        (35.12, 37.33, 37.42, 35.08),
        (49.3, 51.5, 51.8, 45.67),
        (63.52, 68.78, 68.81, 63.02),
    ],
    "nomad-follower": [
        (-1.37, 0.66, 0.69, -1.44),
        (7.7, 9.22, 9.22, 7.11),
        (15.92, 18.78, 18.78, 15.86),
        (27.41, 29.43, 29.54, 25.17),
    ],
    "nats-cut-off": [(39.24, 40.0, 40.06, 39.24)],
    "mongodb-grep-transition": [(18.16, 26.03, 26.03, 15.83), (74.78, 74.81, 74.81, 63.29)],
    "consul-grep-elect": [(-5.02, 9.28, 9.3, -5.04), (24.04, 34.63, 34.81, 21.49)],
    "consul-without-wins": [(-5.02, 9.28, 9.3, -5.04), (24.04, 34.63, 34.81, 21.49)],
    "consul-steps-down-first": [(-2.5, 10.47, 10.52, -2.52), (39.26, 44.86, 45.0, 25.71)],
    "consul-delayed-message": [(-12.26, -3.07, -0.57, -21.36), (-0.57, 7.54, 7.66, -0.57)],
    "etcd-lone-candidate": [(0.79, 4.33, 4.33, 0.79)],
}
"""By excerpt (a file, or a folder with one log per server), the times of each `Outage`, in seconds since its start."""


def import_excerpt(name: str, results: Path) -> Incident:
    logs = [f"{log.stem}={log}" for log in sorted(EXCERPTS.glob(f"{name}/*.log"))] or [str(EXCERPTS / f"{name}.log")]
    return import_incident(logs, name.partition("-")[0], results)[0]


@pytest.mark.parametrize("name", OUTAGES)
def test_the_true_outages_lie_within_the_bounds(name: str, tmp_path: Path) -> None:
    comparisons = list(compare(import_excerpt(name, tmp_path), 0, [Outage(*times) for times in OUTAGES[name]]))
    assert comparisons
    assert not [comparison for comparison in comparisons if comparison.outcome in ("wrong", "missed")]


def test_a_follower_is_believed_if_its_leader_has_heard_of_its_own_election(tmp_path: Path) -> None:
    summary = import_excerpt("consul-grep-elect", tmp_path)
    assert [gap.new_leader for gap in summary.gaps] == ["n1", "n3"]


@pytest.mark.parametrize(
    ("bounds_s", "outcome"),
    [
        ((3, 5), "tight"),
        ((2, 7), "near"),
        ((1, 5), "wide"),
        ((3, None), "unknown"),
        ((1, 3), "wrong"),
        ((5, None), "wrong"),
        (None, "missed"),
    ],
)
def test_the_comparison_tells_true_bounds_from_false(bounds_s: tuple[int, int | None] | None, outcome: str) -> None:
    summary = Incident([Leader("n1", 1, 0, None, 1, "n1")], length_ns=20 * 10**9)
    if bounds_s:
        least_s, most_s = bounds_s
        gap = LeaderGap(12 * 10**9, 14 * 10**9, "n1", at_least_ns=least_s * 10**9, at_most_ns=most_s and most_s * 10**9)
        summary.gaps.append(gap)
    assert [comparison.outcome for comparison in compare(summary, 0, [Outage(10, 14, 14, 10)])] == [outcome]
