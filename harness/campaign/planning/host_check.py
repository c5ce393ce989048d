"""Checks a campaign's hosts and systems before it starts, so that problems show up at once instead of hours later.

1.  Each ensemble is created or connected to, and inspected as for a run, once for each set of ports that the plan's
    targets use. That also shows which fault types its hosts do not support.
2.  Each system other than the built-in server gets a run without faults. That downloads its release, and shows that
    its program is installed, that its servers elect a leader, and that we understand their logs.

An ensemble that becomes unusable later makes the campaign inconclusive (`harness.campaign.analysis.verdict`).
"""

from __future__ import annotations

import contextlib
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from onethrone.harness import HarnessError, HostError, UnusableHosts, UsageError
from onethrone.harness.campaign.planning import plan as plans
from onethrone.harness.campaign.planning.plan import CampaignPlan, Target, fault_sets_of, hosts_of, run_plan, runs_on
from onethrone.harness.plan.options import NemesisPlan
from onethrone.harness.plan.schema import host_names, system_of
from onethrone.harness.runs import consent
from onethrone.harness.runs.cluster import open_cluster
from onethrone.harness.runs.scheduling.run_schedule import Capabilities, usual_fault_types
from onethrone.harness.series.child import last_line
from onethrone.harness.series.runner import JOURNAL, RUNS, Series
from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import ServerPort
from onethrone.harness.terminal.printing import printable
from onethrone.harness.terminal.progress import Progress, working
from onethrone.nemesis.faults import BACKENDS, FAULT_TYPES
from onethrone.nemesis.schedule import Schedule

USUALLY_S = 10.0
"""About how long each check takes."""
LINE_MAX = 200
"""Maximum number of characters of a log line that an error quotes."""


def check(plan: CampaignPlan, log: Callable[[str], None]) -> dict[str, str]:
    """Checks every ensemble. Returns the plan's fault types that some host does not support, each with the reason.

    Raises UsageError with everything that makes an ensemble unusable, one problem per line.
    """
    consent.check_all(hosts_of(plan, ensemble) for ensemble in plan.hosts.ensembles)
    errors: list[UsageError] = []
    lacking: dict[str, str] = {}
    for ensemble in dict.fromkeys(plan.hosts.ensembles):
        log(f"checking the hosts of {ensemble}")
        try:
            with working(f"checking {ensemble}", usually_s=USUALLY_S):
                lacking |= _check_ensemble(plan, ensemble)
        except (UsageError, HostError) as error:
            errors.append(_with_location(f"[hosts] ensembles: {ensemble}", error))
    _raise_combined(errors)
    return lacking


def _check_ensemble(plan: CampaignPlan, ensemble: str) -> dict[str, str]:
    """Inspects one ensemble's hosts, and returns the unsupported fault types, each with the reason.

    Raises UsageError or HostError if the hosts are unusable, or support no fault type of some fault set.
    """
    seen: dict[tuple[ServerPort, ...], Capabilities] = {}
    lacking: dict[str, str] = {}
    for target in (target for target in plan.targets if runs_on(plan, target, ensemble)):
        runs = [run_plan(plan, hosts_of(plan, ensemble), target, name, 0, "") for name in fault_sets_of(plan, target)]
        system = system_of(runs[0])
        ports = tuple(system.profile().ports)
        if ports not in seen:
            with open_cluster(runs[0], Progress(quiet=True)) as cluster:
                seen[ports] = {host: cluster.capabilities[host] for host in cluster.servers}
        for run in runs:
            fault_types = run.nemesis.faults or usual_fault_types(system)
            reasons = dict(_unsupported_fault_types(fault_types, seen[ports]))
            if len(reasons) == len(set(fault_types)):
                raise UsageError(
                    "\n".join(reasons.values()), remedy="Remove the fault set that contains only these fault types."
                )
            lacking |= reasons
    return lacking


def _unsupported_fault_types(fault_types: Sequence[str], capabilities: Capabilities) -> Iterator[tuple[str, str]]:
    """Yields (fault type, reason) for each fault type and each host that does not support it."""
    for fault_type in fault_types:
        for host, of_host in capabilities.items():
            if why := FAULT_TYPES[fault_type].why_not({**dict.fromkeys(BACKENDS, ""), **of_host}):
                yield fault_type, f"{host} does not support {fault_type} faults: {why}"


def start_systems(plan: CampaignPlan, results: Path, log: Callable[[str], None]) -> None:
    """Checks that each target except the built-in server starts on each of its ensembles, with a run without faults.

    Raises UsageError with every target whose servers do not start.  Only the folders of such runs stay in `results`.
    """
    errors, with_fast_variant = [], {target.fast_variant_of for target in plan.targets}
    for ensemble in dict.fromkeys(plan.hosts.ensembles):
        for target in plan.targets:
            if target.name in with_fast_variant:  # checking its fast variant is enough
                continue
            may_not_start = target.applications or not registry.is_simulated(target.system_name)
            if runs_on(plan, target, ensemble) and may_not_start:
                log(f"checking that {target.name} starts on {ensemble}")
                try:
                    with _scratch_folder(results) as folder, working("checking that the servers start"):
                        _start(plan, target, ensemble, folder)
                except (UsageError, HarnessError) as error:
                    errors.append(_with_location(f"{target.name} cannot run on {ensemble}", error))
    _raise_combined(errors)


def _start(plan: CampaignPlan, target: Target, ensemble: str, folder: Path) -> None:
    """Runs the target once without faults, and raises UsageError or HarnessError unless its servers elect a leader.

    Never electing a leader may violate a guarantee too, but every run of the campaign would end the same way. A
    violation in a cluster that does start is not an error here, because the campaign will report it.
    """
    hosts = hosts_of(plan, ensemble, max(plans.sizes_on(plan, target, ensemble)))
    run = run_plan(plan, hosts, target, fault_sets_of(plan, target)[0], 0, "check")
    no_faults = Schedule(
        seed=0,
        servers=len(host_names(run)),
        duration_s=1.0,
        warm_up_s=0.0,
        majority_at_s=0.0,
        full_recovery_at_s=0.0,
        faults=(),
    )
    with Series(folder, "check", Progress(quiet=True)) as series:
        record = series.run(run.replace(nemesis=NemesisPlan(heal_after_s=plan.heal_after_s)), no_faults)
    if record.failure:
        lines = [record.failure, _last_logged_line(folder / record.run)]
        raise UsageError("\n".join(filter(None, lines)), remedy=record.remedy)


def _last_logged_line(run: Path) -> str | None:
    """Quotes the last line of a server's log, which usually says why it did not start. Returns None without logs."""
    for log in sorted(path for path in run.glob("*/*") if path.suffix in (".log", ".out")):
        if line := last_line(log):
            return f"{log.relative_to(run)} ends with: {printable(line[:LINE_MAX])}"
    return None


@contextlib.contextmanager
def _scratch_folder(results: Path) -> Iterator[Path]:
    """Yields a temporary folder inside `results`. It is kept only after an error, if it has a run to investigate."""
    existed = os.path.exists(results)
    try:
        results.mkdir(parents=True, exist_ok=True)
        folder = Path(tempfile.mkdtemp(prefix="check-", dir=results)).resolve()
    except OSError as error:
        raise UsageError(f"{results}: cannot save runs there: {error.strerror}") from None
    keep = False
    try:
        yield folder
    except (UsageError, HarnessError):
        keep = any(folder.glob(f"{RUNS}/*/*/history.jsonl"))
        (folder / JOURNAL).unlink(missing_ok=True)  # nothing resumes it
        raise
    finally:
        if not keep:
            shutil.rmtree(folder, ignore_errors=True)
        if not existed:
            with contextlib.suppress(OSError):  # it may hold this run, or another command's
                results.rmdir()


def _with_location(where: str, error: UsageError | HarnessError) -> UsageError:
    """Returns a UsageError with the error's message, in which each line is prefixed with `where`."""
    if isinstance(error, UnusableHosts):
        problems = error.problems
    else:
        problems = (f"{error.host}: {error.message}" if isinstance(error, HostError) else error.message).splitlines()
    return UsageError("\n".join(f"{where}: {problem}" for problem in problems), remedy=error.remedy)


def _raise_combined(errors: Sequence[UsageError]) -> None:
    """Raises one UsageError that combines the messages and remedies of `errors`, unless there are none."""
    if errors:
        remedies = dict.fromkeys(line.strip() for error in errors for line in error.remedy.splitlines() if line.strip())
        raise UsageError("\n".join(error.message for error in errors), remedy="\n  ".join(remedies))
