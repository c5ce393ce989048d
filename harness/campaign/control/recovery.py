"""Picks up a campaign where its previous session stopped, which may have been killed at any point."""

from __future__ import annotations

import shutil
import time

from onethrone.harness.campaign.analysis.totals import PendingJob, quantity
from onethrone.harness.campaign.control.session import CampaignSession
from onethrone.harness.campaign.jobs.launcher import own_outcome
from onethrone.harness.campaign.jobs.outcome import run_folder
from onethrone.harness.runs.series.child import INTERRUPTED, stop_orphans


def recover(session: CampaignSession) -> None:
    """Takes over from the previous session: stops its leftover processes, and counts or requeues its open jobs."""
    session.state.open()
    orphans = stop_orphans(session.folder, session.plan.deadlines.end_s)
    if orphans:
        session.log(f"stopped {quantity(orphans, 'process', 'processes')} left over from the previous session")
    for pending in list(session.state.totals.pending.values()):
        _recover_job(session, pending)
    for group in session.state.totals.groups.values():
        if group.follow_ups:
            session.state.continue_shrinking(group)
        elif not session.state.totals.has_pending(group):  # killed before the follow-ups were planned
            session.state.follow_up(group)
    session.state.plan_repeats()


def _recover_job(session: CampaignSession, pending: PendingJob) -> None:
    """Counts a job that left an outcome, and otherwise queues it to be checked or restarted."""
    job = pending.job
    folder = session.folder / "runs" / job.id
    if job.is_run and (outcome := own_outcome(folder, pending.why if pending.exited else INTERRUPTED)):
        if not pending.exited:
            session.state.append("end", id=job.id, code=0, why=INTERRUPTED if outcome.verdict == "aborted" else "")
        session.state.count(job, outcome)
        return
    if job.is_run and not pending.exited:
        run = run_folder(folder)
        if run is not None and (run / "history.jsonl").exists():
            session.state.append("end", id=job.id, code=-1, why=INTERRUPTED)
            session.wait_for_healing(job, max(0.0, time.time() - (run / "history.jsonl").stat().st_mtime))
        elif run is not None:
            shutil.rmtree(folder, ignore_errors=True)  # nothing had happened yet
    if job.shrinks_on_hosts and pending.started and not pending.exited:
        session.wait_for_healing(job)
    session.state.waiting.append(pending)
