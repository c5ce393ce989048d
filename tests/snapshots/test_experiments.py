"""The line that says how far a campaign's experiments got, and why they make it inconclusive."""

from __future__ import annotations

from syrupy.assertion import SnapshotAssertion

from onethrone.harness.campaign.jobs.experiment_counts import ExperimentCounts

EXAMPLES = (
    ExperimentCounts(),
    ExperimentCounts(
        verdicts={"passed": 117, "failed": 2, "unconfirmed": 1}, sweep_size=230, sweep_finished=120, sweep_left_s=110
    ),
    ExperimentCounts(verdicts={"passed": 412, "inconclusive": 3, "no-effect": 12}, sweep_size=230, sweep_finished=230),
    ExperimentCounts(verdicts={"passed": 30, "no-effect": 200}, sweep_size=230, sweep_finished=230),
    ExperimentCounts(verdicts={"passed": 9}, restarts=3, error="the process was killed by SIGKILL"),
    ExperimentCounts(why_impossible="the candidates run in containers"),
)


def test_progress(snapshot: SnapshotAssertion) -> None:
    assert (
        "".join(f"{counts}\n  inconclusive: {counts.why_inconclusive('redsync')}\n" for counts in EXAMPLES) == snapshot
    )
