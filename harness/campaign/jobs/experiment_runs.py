"""Turns the log of a target's experiments (`experiment_log`) into counts, and each run that it kept into a job.

Such a job begins as a run that has exited. It is moved into `runs`, checked and counted like any other.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

import msgspec
from msgspec.structs import replace

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.campaign.jobs import experiment_log
from onethrone.harness.campaign.jobs.experiment_counts import ExperimentCounts
from onethrone.harness.campaign.jobs.experiment_log import (
    ExperimentEvent,
    ExperimentFinished,
    ExperimentsImpossible,
    SweepPlanned,
)
from onethrone.harness.campaign.jobs.outcome import run_folder
from onethrone.harness.campaign.journal import SPEC, Job, JobSpec, RelativePath
from onethrone.harness.campaign.planning.plan import CampaignPlan
from onethrone.harness.plan import trust
from onethrone.harness.util.filesystem import files

_decoder = msgspec.json.Decoder(ExperimentEvent)


def folder_of(campaign: Path, target: str) -> Path:
    """Returns the folder in which a target's experiments run."""
    return campaign / "experiments" / target


def read_on(
    campaign: Path, plan: CampaignPlan, shared: Job, counts: ExperimentCounts
) -> Iterator[tuple[ExperimentCounts, Job | None]]:
    """Reads the part of a log that `counts` do not cover. `shared` is `ExperimentSetup.job`.

    For each line, yields the counts that include it, and the job for the run that it kept, if any. The job has no id.
    """
    for line in _complete_lines(folder_of(campaign, shared.target) / experiment_log.LOG, counts.log_bytes):
        counts, job = replace(counts, log_bytes=counts.log_bytes + len(line)), None
        with contextlib.suppress(*JSON_ERRORS):  # a full disk can leave half a line, which must not hide the others
            event = _decoder.decode(line)
            counts = _including(counts, event)
            if isinstance(event, ExperimentFinished) and event.folder:
                job = _job_of(event, shared, plan)
        yield counts, job


def _complete_lines(log: Path, offset: int) -> Iterator[bytes]:
    """Yields the lines from the byte `offset` on, except for an unfinished last line. The log may be missing."""
    with contextlib.suppress(OSError), files.open_file(log) as file:
        file.seek(offset)
        while (line := file.readline()).endswith(b"\n"):
            yield line


def _including(counts: ExperimentCounts, event: ExperimentEvent) -> ExperimentCounts:
    """Returns the counts after this event."""
    if isinstance(event, SweepPlanned):
        return replace(counts, sweep_size=event.experiments)
    if isinstance(event, ExperimentsImpossible):
        return replace(counts, why_impossible=event.why)
    if event.in_sweep:
        counts = replace(counts, sweep_finished=counts.sweep_finished + 1)
    return replace(counts, verdicts=counts.verdicts | {event.verdict: counts.verdicts.get(event.verdict, 0) + 1})


def _job_of(event: ExperimentFinished, shared: Job, plan: CampaignPlan) -> Job:
    """Returns the job for a kept run. Raises ValidationError if a journal could not hold the name of its folder."""
    target = shared.target
    if event.is_fast:
        target = plan.fast_variant(target) or target
    run = msgspec.convert(f"{folder_of(Path(), shared.target)}/{event.folder}", RelativePath)
    return replace(shared, target=target, seed=event.seed, experiment=event.name, run=run)


def move_in(campaign: Path, job: Job, folder: Path) -> None:
    """Moves a kept run into its job's `folder`, unless it is there already. Raises OSError."""
    source = files.subfolder(campaign, job.run)
    if source is not None and run_folder(folder) is None:
        # A seal covers the plan's path, and the run may have to be shrunk. But moving must not make a plan trusted.
        sealed = [plan.relative_to(source) for plan in source.glob("*/*/plan.toml") if trust.is_sealed(plan)]
        source.rename(folder)
        for plan in sealed:
            trust.write(folder / plan, (folder / plan).read_text(encoding="utf-8"))
    (folder / SPEC).write_bytes(files.saved_json(JobSpec(job), SPEC))
