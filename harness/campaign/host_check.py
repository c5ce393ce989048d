"""Checks a campaign's hosts before it starts, so that you learn of problems at once, and not the next morning.

Each ensemble is created or connected and inspected as for a run, once for each set of ports that the plan's targets
use. An ensemble that is lost later makes the campaign unknown (`harness.campaign.verdict`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from onethrone.harness import HostError, UnusableHosts, UsageError
from onethrone.harness.campaign.plan import CampaignPlan, fault_sets_of, hosts_of, run_plan, runs_on
from onethrone.harness.common.progress import Progress
from onethrone.harness.plan.schema import Plan, system_of
from onethrone.harness.runs import consent
from onethrone.harness.runs.cluster import open_cluster
from onethrone.harness.systems.interface import ServerPort


def check(plan: CampaignPlan, log: Callable[[str], None]) -> None:
    """Raise UsageError with everything that makes an ensemble unusable, one problem per line."""
    consent.check_all(hosts_of(plan, ensemble) for ensemble in plan.hosts.ensembles)
    problems, remedies = [], []
    for ensemble in plan.hosts.ensembles:
        log(f"checking the hosts of {ensemble}")
        for run in _runs(plan, ensemble):
            try:
                with open_cluster(run, Progress(quiet=True)):
                    pass
            except (UsageError, HostError) as error:
                problems += [f"[hosts] ensembles: {ensemble}: {sentence}" for sentence in _problems(error)]
                remedies += error.remedy.splitlines()
                break
    if problems:
        shown = dict.fromkeys(remedy.strip() for remedy in remedies if remedy.strip())
        raise UsageError("\n".join(problems), remedy="\n  ".join(shown))


def _runs(plan: CampaignPlan, ensemble: str) -> Iterator[Plan]:
    """For each set of ports, a run that uses them."""
    seen: list[Sequence[ServerPort]] = []
    for target in plan.targets:
        if runs_on(plan, target, ensemble):
            run = run_plan(plan, hosts_of(plan, ensemble), target, fault_sets_of(plan, target)[0], 0, plan.name)
            ports = system_of(run).profile().ports
            if ports not in seen:
                seen.append(ports)
                yield run


def _problems(error: UsageError | HostError) -> Sequence[str]:
    if isinstance(error, UnusableHosts):
        return error.problems
    return (f"{error.host}: {error.message}" if isinstance(error, HostError) else error.message).splitlines()
