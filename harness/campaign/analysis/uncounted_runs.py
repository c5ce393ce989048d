"""Finds the results that a campaign's journal lacks, because its controller was killed or the disk was full.

Nothing is written, so this also works on a full disk. `--resume` counts the same runs in the journal.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from onethrone.harness.campaign.analysis.totals import Totals
from onethrone.harness.campaign.jobs import experiment_runs, host_run
from onethrone.harness.campaign.jobs import outcome as outcomes
from onethrone.harness.campaign.planning.plan import CampaignPlan
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.runs.series.child import worker_pids_in


def add_to(totals: Totals, campaign: Path, plan: CampaignPlan) -> None:
    """Counts each pending run that saved its outcome, or whose history proves a violation."""
    _add_experiments(totals, campaign, plan)
    for job in [pending.job for pending in totals.pending.values() if pending.job.is_run]:
        folder = campaign / "runs" / job.id
        with warn_on_error(f"{folder}: cannot check this run"):
            outcome = outcomes.load(folder)
            if outcome is None and not worker_pids_in(folder.resolve()):
                outcome = host_run.unsaved_failure(campaign, plan, job)
            # Only a controller can tell whether an aborted run had hung (`launcher.own_outcome`).
            if outcome is not None and outcome.verdict != "aborted":
                fields = msgspec.to_builtins(outcome, str_keys=True)
                totals.feed({"at": totals.last_at, "what": "count", "id": job.id, "outcome": fields})


def _add_experiments(totals: Totals, campaign: Path, plan: CampaignPlan) -> None:
    """Counts the experiments that no controller has read from their logs, and makes their kept runs pending jobs."""
    targets = {target.name for target in plan.targets}
    for target, setup in totals.experiment_setups.items():
        if setup.job.target != target or target not in targets:  # the journal may come from anybody
            continue
        for counts, job in experiment_runs.read_on(campaign, plan, setup.job, totals.experiments[target]):
            totals.experiments[target] = counts
            if job is not None:
                fields = msgspec.to_builtins(msgspec.structs.replace(job, id=f"h{totals.planned + 1:05}"))
                totals.feed({"at": totals.last_at, "what": "plan", "job": fields})
