"""Turns a finished run into its outcome, writes its report, and compacts its folder if it passed.

A run does this in its own process, with the verdict that it already has. Only a run that was killed or hung needs a
separate check process.

A run is *discarded* if it has no verdict through no fault of the system: its process was killed or
hung, the harness or the hosts failed, the disk was full, or the machine was suspended. The rules:

1.  A discarded run is rerun (`harness.campaign.analysis.reruns`). Its outages, warnings and other findings count.
2.  A violation counts, however its run ended. A disturbed run adds nothing to the coverage or the election times.
3.  A run that is inconclusive because of the system itself is not discarded, since a successful rerun would hide the
    problem. The exception is a suspended run: a suspension makes boots slow and reports late, and makes hosts stop
    their servers.
4.  A run that the campaign shortened, or that ran out of time, counts as aborted if it was too short to test anything.
    Such a confirmation counts only if it fails, because it left out faults that the violation may need. So does a rerun
    that ran out of time, or left out faults before a possible violation.
5.  A run with an unconfirmed violation is neither aborted nor discarded, unless a rerun is still needed: the run may
    have had another violation, or is a rerun itself.
6.  The warnings of a run that did not complete count, except for those that the rest of the run could have explained.
7.  An aborted run keeps its outages too. If it may have violated a guarantee, it is discarded instead, and so rerun.
8.  An experiment is never discarded, because another experiment costs far less than a rerun in a lab.

Example: a run is killed in its fault phase. If two servers had led the same epoch by then, the run has failed.
Otherwise it is discarded.
"""

from __future__ import annotations

import gzip
import shutil
import signal
from collections.abc import Sequence
from pathlib import Path

from onethrone.checker import catalog
from onethrone.checker.analysis import failovers
from onethrone.checker.checks import checks_of
from onethrone.checker.conclusions.fail_on import UNTESTED
from onethrone.checker.conclusions.insufficient_testing import NO_CHANGE, NO_FAULT
from onethrone.checker.history import HistoryError, read
from onethrone.checker.model.results import NOT_TESTED, UNCONFIRMED, Reason, format_duration, span_of
from onethrone.checker.model.schema import OUT_OF_TIME, InvalidValue
from onethrone.checker.verdict import Verdict
from onethrone.harness.campaign.jobs import coverage
from onethrone.harness.campaign.jobs import outcome as outcomes
from onethrone.harness.campaign.jobs.extension import downtimes_in
from onethrone.harness.campaign.jobs.fast_findings import Suspected
from onethrone.harness.campaign.jobs.outcome import JobOutcome, failure_of, run_folder
from onethrone.harness.campaign.journal import Job, JobSpec, read_spec
from onethrone.harness.campaign.planning.plan import PLAN, CampaignPlan
from onethrone.harness.campaign.planning.plan import read as read_plan
from onethrone.harness.results import verdict_file
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.harness.results.verdict_file import recheck
from onethrone.harness.runs.series import pool
from onethrone.harness.runs.series.child import exit_reason
from onethrone.harness.runs.series.process import Ending, ending_of
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.process import exit_codes, signals

COMPACT_FILES = (
    "results.json",
    "log-baseline.json",
    "report.html",
    "schedule.json",
    "history.jsonl.gz",
    "*.toml",
    "*.files",
)
"""The files that are kept of a passing run. The last two patterns match its plan, and its system file with its inputs.
"""

HOST_REASONS = pool.STARVED_REASONS | {"hindered", "events-missing", "network-outage"}
"""Reason codes that blame an inconclusive run on its hosts."""
SYSTEM_REASONS = frozenset({"crashed", "slow-boot", "contradicted", "epoch-inferred", "disturbed"})
"""Reason codes that blame an inconclusive run on the system under test. Such a run is not discarded."""
TOO_SHORT_REASONS = frozenset({*failovers.CODES, NOT_TESTED, NO_CHANGE.code, NO_FAULT.code, OUT_OF_TIME, UNTESTED})
"""Reason codes that only say that a run tested too little."""
ORPHAN_S = 3600
"""Seconds after which a run that hangs while it saves its outcome ends itself, in case its controller has died."""


def check_own_run(folder: Path, code: int, verdict: Verdict | None) -> None:
    """Saves the outcome of the run that this process has just executed, and that is about to exit with `code`.

    An alarm limits the rest of the process to `ORPHAN_S`, and terminating signals are ignored while saving. A failure
    to save is only a warning.
    """
    reported = ending_of(folder)
    if reported.interrupted and not reported.stood_still_s:
        ending, why = "aborted", reported.error
    elif code in exit_codes.VERDICTS:
        ending, why = "complete", ""
    else:
        ending, why = "failed", exit_reason(code, folder)
    signal.alarm(ORPHAN_S)
    # Finishing is quicker than a separate check. If this hangs, the controller's SIGKILL still works.
    with signals.handled(signals.TERMINATING, lambda *_: None), warn_on_error(f"{folder}: cannot save the outcome"):
        check_run(folder.parent.parent, folder, ending, why, verdict)


def check_run(campaign: Path, folder: Path, ending: str, why: str, verdict: Verdict | None = None) -> None:
    """Checks the run in a job's folder, and saves the outcome there.

    The run's secrets are masked in the outcome, because the campaign's outputs quote it long after the run is deleted.

    Args:
        ending: "complete"; "failed" if the run could not finish; or "aborted" if the campaign stopped it.
        why: Why the run did not complete, or empty if it did.
        verdict: The run's verdict, if it is already known.
    """
    plan, spec = read_plan(campaign / PLAN), read_spec(folder)
    run, reported, outcome = run_folder(folder), ending_of(folder), JobOutcome("inconclusive")
    if run is None or not _has_history(run):
        why = why or "the run did not record a history"
    else:
        outcome.folder = str(run.relative_to(campaign))
        try:
            verdict = verdict or recheck(run)
        except (HistoryError, InvalidValue) as error:
            why = why or f"the run's history cannot be checked: {error}"
    reasons = verdict.inconclusive if verdict else []
    is_violated = verdict is not None and verdict.valid is False
    is_short = spec.is_shortened or any(reason.code == OUT_OF_TIME for reason in reasons)
    if ending == "aborted" and not is_violated:
        outcome.verdict = "aborted"
    elif not (is_violated or spec.job.is_experiment) and (cause := _why_discarded(why, reported, reasons)):
        outcome.verdict, outcome.error = "discarded", cause
    elif verdict is None:
        outcome.error = why
    elif is_short and ending == "complete" and _tested_too_little(verdict, spec):
        outcome.verdict = "aborted"
    else:
        _record_verdict(verdict, plan, spec.job, outcome, is_complete=ending == "complete")
        outcome.error = why if ending == "failed" else ""
    _keep_possible_violations(reasons, outcome)
    if verdict is not None:
        _keep_findings(verdict, spec.job, outcome, is_complete=ending == "complete")
    redactor = outcomes.redactor_of(folder)  # before `_add_extras` removes the logs
    if run is not None and verdict is not None:
        has_coverage = outcome.is_undisturbed and not (reported.stood_still_s or spec.job.bug)
        _add_extras(run, verdict, spec.job, outcome, has_coverage=has_coverage)
    outcome.starved = pool.starved([reason.code for reason in reasons]) and not reported.stood_still_s
    outcome.spun = any(reason.code == "spinning" for reason in reasons)
    outcome.bytes = outcomes.size_of(folder)
    outcomes.save(redactor.record(outcome), folder)


def unsaved_failure(campaign: Path, plan: CampaignPlan, job: Job) -> JobOutcome | None:
    """Returns the outcome of a run that saved none, if its history proves a violation. Writes nothing."""
    folder = campaign / "runs" / job.id
    if job.is_experiment and run_folder(folder) is None:  # it is only moved there for its check
        folder = files.subfolder(campaign, job.run) or folder
    run = run_folder(folder)
    if run is None or not _has_history(run):
        return None
    verdict = verdict_file.read(run / "results.json") or recheck(run)
    if verdict.valid is not False:
        return None
    outcome = JobOutcome("failed", str(run.relative_to(campaign)), verdict.summary, words=verdict.words)
    _record_verdict(verdict, plan, job, outcome, is_complete=False)
    _keep_findings(verdict, job, outcome, is_complete=False)
    outcome.bytes = outcomes.size_of(folder)
    return outcomes.redactor_of(folder).record(outcome)


def _keep_possible_violations(reasons: Sequence[Reason], outcome: JobOutcome) -> None:
    """Notes which guarantees a run without a verdict may have violated, and discards such a run so that it is rerun.

    Violations that only need confirming with normal timeouts are left out, because `fast_findings` follows them up.
    """
    possible = [reason for reason in reasons if reason.time is not None and reason.code != UNCONFIRMED]
    if possible and outcome.verdict in ("aborted", "discarded"):
        outcome.verdict, outcome.error = "discarded", outcome.error or possible[0].message
        outcome.possibly_violated = list(dict.fromkeys(reason.guarantee or reason.code for reason in possible))


def _keep_findings(verdict: Verdict, job: Job, outcome: JobOutcome, *, is_complete: bool) -> None:
    """Adds the run's outages, warnings and other findings to `outcome`, however the run ended.

    An aborted or discarded run with unconfirmed violations gets the verdict "unconfirmed", unless it needs a rerun.
    """
    outcome.suspected = Suspected.of(verdict, outcome.folder)
    has_no_verdict = outcome.verdict in ("aborted", "discarded")
    # An unconfirmed run is never rerun, and it would replace the discarded run that it failed to repeat.
    if has_no_verdict and outcome.suspected.runs and not (outcome.possibly_violated or job.repeats):
        outcome.verdict = "unconfirmed"
    outcome.note_findings(verdict)
    if not job.bug:
        outcome.longest = verdict.longest
        outcome.downtimes |= downtimes_in(verdict)
    if has_no_verdict and not is_complete:
        uncertain = {code for code, kind in catalog.violation_types(verdict.plugins).items() if kind.needs_whole_run}
        outcome.warnings = {code: count for code, count in outcome.warnings.items() if code not in uncertain}


def _why_discarded(failure: str, reported: Ending, reasons: Sequence[Reason]) -> str | None:
    """Returns why a run without a violation is discarded, or None if the run counts.

    `failure` is why the run could not finish, or empty if it finished.
    """
    if reported.stood_still_s:
        return f"the run was suspended or paused for {format_duration(reported.stood_still_s)}"
    # Servers crash and boot slowly on a full disk, so it comes before the reasons that blame the system.
    if full_disk := next((reason.message for reason in reasons if reason.code == "out-of-space"), ""):
        return full_disk
    if any(reason.code in SYSTEM_REASONS for reason in reasons):
        return None
    by_hosts = next((reason.message for reason in reasons if reason.code in HOST_REASONS), "")
    if failure and not reported.system_failed:
        return failure
    return by_hosts or None


def _tested_too_little(verdict: Verdict, spec: JobSpec) -> bool:
    """Returns True if a run that was shortened for lack of time should count as aborted, because it proves nothing.

    For a confirmation run, or a rerun that ran out of time or omitted suspect faults, that is the case unless it
    failed. Other runs must be inconclusive only because they were too short.
    """
    codes = {reason.code for reason in verdict.inconclusive}
    if spec.job.confirms or spec.omits_suspect_faults or (spec.job.repeats and OUT_OF_TIME in codes):
        return verdict.valid is not False
    codes -= set(verdict.election.mild_reasons)
    for checks in checks_of(verdict.plugins):
        codes -= set(checks.too_short_reasons)
    return verdict.valid_in_campaign == "unknown" and codes <= TOO_SHORT_REASONS


def _has_history(run: Path) -> bool:
    """Returns True if the run has a history, plain or compacted. It is empty until the servers' programs are known."""
    return any(path.exists() and path.stat().st_size > 0 for path in (run / "history.jsonl", run / "history.jsonl.gz"))


def _record_verdict(verdict: Verdict, plan: CampaignPlan, job: Job, outcome: JobOutcome, *, is_complete: bool) -> None:
    """Fills in `outcome` from the run's verdict. A run that did not complete stays inconclusive, unless it failed."""
    if verdict.valid is False:
        outcome.verdict = "failed"
        outcome.failure = failure_of(verdict, plan.target(job.target), job.bug, job.seed)
        outcome.failure.folder, outcome.failure.experiment = outcome.folder, job.experiment
    elif is_complete and verdict.valid_in_campaign is True:
        outcome.verdict = "passed"
    elif is_complete and {reason.code for reason in verdict.inconclusive} - {OUT_OF_TIME, UNTESTED} == {UNCONFIRMED}:
        outcome.verdict = "unconfirmed"
    outcome.note_checked(verdict)
    outcome.seconds = verdict.run["length_s"]


def _add_extras(run: Path, verdict: Verdict, job: Job, outcome: JobOutcome, *, has_coverage: bool) -> None:
    """Adds the summary, coverage and known bug to `outcome`, writes the run's report, and compacts a passing run.

    The coverage is added only if `has_coverage` is True. No error here changes the verdict.
    """
    from onethrone.harness.report.next_steps import known_violations
    from onethrone.harness.report.outputs.page import report_run, system_and_version
    from onethrone.harness.report.server_logs import baseline

    outcome.summary, outcome.words = verdict.summary, verdict.words
    with warn_on_error(f"{run}: cannot compute the run's coverage"):
        outcome.system = system_and_version(run)
        if (suspect_ns := _suspect_time_ns(verdict, outcome)) is not None:
            outcome.last_suspect_fault = _last_fault_before(run, suspect_ns)
        if has_coverage:
            outcome.coverage = coverage.read_history(run)
            outcome.coverage.scenarios, outcome.coverage.snapshots = verdict.scenarios, verdict.snapshots
            outcome.coverage.failovers = failovers.count_observed(verdict.election, verdict.results)
            for election in outcome.coverage.slowest:
                election.run = outcome.folder
        if outcome.failure and job.probes:
            outcome.failure.probe = coverage.failed_probe(Timeline.of(read(run)).faults.values(), verdict.violations[0])
    if outcome.failure:
        worst_known = next(iter(known_violations(run, verdict).items()), ("", ""))
        outcome.failure.known_guarantee, outcome.failure.known_title = worst_known
    if not (run / "results.json").exists():
        with warn_on_error(f"{run}: cannot write results.json"):
            verdict_file.write(verdict, run / "results.json")
    if verdict.valid is True:
        with warn_on_error(f"{run}: cannot write {baseline.FILE_NAME}"):
            baseline.save(run, map(span_of, verdict.warnings))
    # A run with warnings keeps its logs, because somebody may want to investigate or pack it.
    passed = outcome.word == "passed" and not (job.bug or outcome.reported_errors)
    if passed or job.is_boot_check or not (run / "report.html").exists():  # a boot check was moved after its report
        report_run(run, verdict, link_logs=not passed)
    if passed:
        with warn_on_error(f"{run}: cannot compress the run's files"):
            compact(run)


def _suspect_time_ns(verdict: Verdict, outcome: JobOutcome) -> int | None:
    """Returns the time in a run up to which a rerun must repeat it to check its possible violations, or None.

    For a discarded run, this is the time of the last inconclusive finding, since all must be ruled out. Otherwise it is
    the time of the first unconfirmed violation, since reproducing one is enough.
    """
    if outcome.verdict == "discarded":
        return max((reason.time for reason in verdict.inconclusive if reason.time is not None), default=None)
    return min((violation.time for violation in verdict.unconfirmed), default=None)


def _last_fault_before(run: Path, time_ns: int) -> str:
    """Returns the id of the last fault that began by this time of a run, or an empty string if none did."""
    began: dict[str, None] = {}
    for op in read(run):
        if op.process == "nemesis" and op.time <= time_ns and isinstance(op.value, dict) and "fault" in op.value:
            began.setdefault(str(op.value["fault"]))
    return next(reversed(began), "")


def compact(run: Path) -> None:
    """Compress a passing run's history, and remove its logs and journals."""
    history = run / "history.jsonl"
    partial = run / ".history.half"
    with history.open("rb") as plain, gzip.open(partial, "wb", compresslevel=6) as packed:
        shutil.copyfileobj(plain, packed)
    partial.replace(run / "history.jsonl.gz")
    for path in run.iterdir():
        if any(map(path.match, COMPACT_FILES)):
            continue
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
