"""Finds out which of a campaign's targets get experiments (`harness.campaign.jobs.experiment_log`).

A plug-in offers them through `CampaignPlanning.experiments`. They belong to the target with normal timeouts, and also
stand in for some of the lab runs of its fast variant. They run on this machine, so the target must run in local labs.
"""

from __future__ import annotations

import msgspec

from onethrone.harness.campaign.journal import Job
from onethrone.harness.campaign.planning import plan as plans
from onethrone.harness.campaign.planning.extension import NoExperiments, planning_of
from onethrone.harness.campaign.planning.plan import CampaignPlan, Target
from onethrone.harness.hosts.provision.registry import is_lab
from onethrone.harness.plan.schema import plugins_of


class ExperimentSetup(msgspec.Struct, frozen=True):
    """How a target's experiments are run."""

    module: str
    """The plug-in's module that runs them. A controller asks the plug-in for it, and never trusts the journal."""
    job: Job
    """The settings that all of them share. Its id is empty."""
    replaces: list[str]
    """The probes and fault pairs that lab runs leave to the experiments."""
    fault_types: tuple[str, ...] = ()
    """The fault types that the experiments test."""


def setups(plan: CampaignPlan) -> dict[str, ExperimentSetup]:
    """Returns how the experiments of each target that has any are run, by the target's name."""
    offers = {target.name: _offer(plan, target) for target in plan.targets}
    return {name: offer for name, offer in offers.items() if isinstance(offer, ExperimentSetup)}


def refusals(plan: CampaignPlan) -> dict[str, str]:
    """Returns the reason for each target that gets no experiments, although its plug-in has some."""
    offers = {target.name: _offer(plan, target) for target in plan.targets}
    return {name: offer.why for name, offer in offers.items() if isinstance(offer, NoExperiments)}


def notices(plan: CampaignPlan) -> list[str]:
    """Returns a line for each of the `refusals`."""
    return [describe_refusal(name, why) for name, why in refusals(plan).items()]


def describe_refusal(target: str, why: str) -> str:
    """Returns the line that tells the user why a target gets no experiments."""
    return f"{target} gets only lab runs, and no experiments: {why}"


def not_needing_labs(plan: CampaignPlan) -> set[str]:
    """Returns the names of the targets that can do without a lab run.

    Experiments test such a target, and the first run of its fast variant shows that it starts in a lab.
    """
    return setups(plan).keys() & {target.original for target in plan.targets if target.fast_variant_of}


def _offer(plan: CampaignPlan, target: Target) -> ExperimentSetup | NoExperiments | None:
    """Returns the experiments for the first of the target's fault sets that allows them, or the reason for none.

    Returns None for a fast variant, and if no plug-in has experiments for this kind of system.
    """
    if target.fast_variant_of:
        return None
    usable = [ensemble for ensemble in plan.hosts.ensembles if plans.runs_on(plan, target, ensemble)]
    labs = [ensemble for ensemble in usable if is_lab(plans.spec_of(plan, ensemble))]
    ensemble = (labs or usable)[0]
    servers = max(plans.sizes_on(plan, target, ensemble))
    refusal = None
    for fault_set in plans.fault_sets_of(plan, target):
        run = plans.run_plan(plan, plans.hosts_of(plan, ensemble, servers), target, fault_set, plan.seed, target.name)
        if chosen := plan.fault_sets[fault_set]:  # with those that only an experiment can inject
            run = run.with_key("nemesis.faults", chosen)
        offer = next(filter(None, (planning.experiments(run) for planning in planning_of(plugins_of(run)))), None)
        if offer is None:
            return None
        if not labs or plan.platform.provides_hosts:
            return NoExperiments("they run on this machine, and the campaign tests it on other hosts")
        if target.is_fast:
            return NoExperiments("they need its normal timeouts, and the plan gives it a speedup")
        if isinstance(offer, NoExperiments):
            refusal = offer
            continue
        job = Job("", "hosts", ensemble, target.name, servers, fault_set, plan.seed, target.system_name)
        return ExperimentSetup(offer.module, job, sorted(offer.replaces), offer.fault_types)
    return refusal
