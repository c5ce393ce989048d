"""Declares the plug-in `kubernetes` (`onethrone.plugin`)."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from onethrone.declarations.commands import Subcommand
from onethrone.declarations.options import OptionGroup, PluginOption
from onethrone.declarations.plan_keys import ANY_TEXT, KeyTrust, PlanKey
from onethrone.declarations.platforms import PlatformLoaders
from onethrone.declarations.scenarios import ScenarioNames
from onethrone.declarations.systems import SystemLoader, Unlisted
from onethrone.extension import Named, Offer
from onethrone.plugin import Campaigning, Planning, Plugin, Reporting

if TYPE_CHECKING:
    from types import ModuleType

    from onethrone.checker.checks import Checks
    from onethrone.checker.model.extensions import HistoryExtension
    from onethrone.harness.campaign.planning.extension import CampaignPlanning
    from onethrone.harness.plan.key_files import KeyFiles
    from onethrone.harness.plan.option_steps import OptionSteps
    from onethrone.harness.plan.platform import TraitsReader
    from onethrone.harness.plan.rules import PlanRules
    from onethrone.harness.report.events.interface import EventSource
    from onethrone.harness.report.extension import PageExtension
    from onethrone.harness.report.wording import WordingSource
    from onethrone.harness.reproduce.pack.inputs import Packing
    from onethrone.harness.reproduce.shrink_on_hosts.extension import RegressionTests
    from onethrone.harness.results.timeline.timeline import TimelineTracker
    from onethrone.harness.runs.activity import Activity
    from onethrone.harness.runs.platform import Platform
    from onethrone.nemesis.fault_types.interface import FaultType
    from onethrone.nemesis.scenario import ScenarioSet
    from onethrone.systems import System


def _traits() -> TraitsReader:
    from onethrone.plugins.kubernetes.plan.traits import read_traits

    return read_traits


def _refuse_as_system(path: Path) -> None:
    from onethrone.plugins.kubernetes.systems.kubernetes_files import refuse

    refuse(path)


def _labeled() -> type[System]:
    from onethrone.plugins.kubernetes.systems.labeled import Labeled

    return Labeled


def _plan_part() -> type:
    from onethrone.plugins.kubernetes.plan.schema import KubernetesPart

    return KubernetesPart


_TRUST = KeyTrust(
    data={
        "kubernetes.context": ANY_TEXT,  # it is used only if the user allows it by name
        "kubernetes.coordinator_hosts": r"\w[\w.@-]*",
        "kubernetes.spared_faults": ANY_TEXT,  # a run looks at the pods again
    },
    effects={
        **dict.fromkeys(
            ("kubernetes.manifests", "kubernetes.chart", "kubernetes.values"),
            "this is installed on your cluster, with your permissions",
        ),
        "kubernetes.command": "this command runs on this machine, with access to your kubeconfig",
        "kubernetes.image": "this image runs as a privileged pod on your cluster's nodes",
        "kubernetes.pull_secret": "this Secret is read from your cluster, and used to log in to the image's registry",
        "kubernetes.namespace": "faults are injected into the pods that already run in this namespace",
        "kubernetes.members": "faults are injected into these pods",
    },
    consent=("kubernetes.allowed_cluster", "kubernetes.allow_writes"),
)


def _history() -> tuple[HistoryExtension, ...]:
    from onethrone.plugins.kubernetes.checker.history import EXTENSIONS

    return EXTENSIONS


def _checks() -> Checks:
    from onethrone.plugins.kubernetes.checker.checks import PodChecks

    return PodChecks()


def _activity() -> type[Activity]:
    from onethrone.plugins.kubernetes.runs.activity import KubernetesActivity

    return KubernetesActivity


def _platform() -> type[Platform]:
    from onethrone.plugins.kubernetes.runs.platform import KubernetesPlatform

    return KubernetesPlatform


def _regression_tests() -> RegressionTests:
    from onethrone.plugins.kubernetes.regression_test import KubernetesTests

    return KubernetesTests()


def _wording() -> WordingSource:
    from onethrone.plugins.kubernetes.report.verdict_wording import wording

    return wording


def _image_command() -> object:
    from onethrone.plugins.kubernetes.command import kubernetes

    return kubernetes


_OPTIONS = OptionGroup(
    heading="Kubernetes",
    options=(
        PluginOption(
            "allow_context",
            str,
            "Run a plan with a [kubernetes] table on this kubeconfig context, instead of the plan's. This confirms "
            "that you may start privileged pods and inject faults on that cluster.",
            needs_table="kubernetes",
        ),
    ),
    commands=("campaign", "shrink"),
    guide="docs/kubernetes.md",
)


def _plan_rules() -> PlanRules:
    from onethrone.plugins.kubernetes.plan_rules import KubernetesPlanRules

    return KubernetesPlanRules()


def _option_steps() -> OptionSteps:
    from onethrone.plugins.kubernetes.option_steps import KubernetesSteps

    return KubernetesSteps()


def _key_files() -> KeyFiles:
    from onethrone.plugins.kubernetes.plan.copies import ManifestFiles

    return ManifestFiles()


def _packing() -> Packing:
    from onethrone.plugins.kubernetes.packing import KubernetesPacking

    return KubernetesPacking()


def _schedules() -> ScenarioSet:
    from onethrone.plugins.kubernetes.schedules import PodSchedules

    return PodSchedules()


def _delete_pod() -> FaultType:
    from onethrone.plugins.kubernetes.nemesis.delete_pod import DeletePod

    return DeletePod()


def _page() -> type[PageExtension]:
    from onethrone.plugins.kubernetes.report.page import PodsPage

    return PodsPage


def _events() -> EventSource:
    from onethrone.plugins.kubernetes.report.events import SOURCE

    return SOURCE


def _tracker() -> type[TimelineTracker]:
    from onethrone.plugins.kubernetes.report.tracker import KubeletTracker

    return KubeletTracker


def _campaign_planning() -> CampaignPlanning:
    from onethrone.plugins.kubernetes.campaign import KubernetesCampaigns

    return KubernetesCampaigns()


def _wait_wording() -> object:
    from onethrone.plugins.kubernetes.checker.checks import PodWaits

    return PodWaits()


def _pods_on_host() -> ModuleType:
    from onethrone.plugins.kubernetes.injector import pods

    return pods


def _in_pod_on_host() -> ModuleType:
    from onethrone.plugins.kubernetes.injector import in_pod

    return in_pod


PLUGIN = Plugin(
    name="kubernetes",
    summary="Tests a system on a Kubernetes cluster.",
    switched_on_by="a [kubernetes] table in the plan",
    needs=("attach", "images"),
    extends=("applications",),
    offers=(Offer("applications.waits", "kubernetes", _wait_wording),),
    campaigns=(Campaigning(planning=_campaign_planning, tests=_regression_tests),),
    systems=(Unlisted("labeled", _labeled),),
    system_loaders=(SystemLoader(noun="Kubernetes manifest", refuse=_refuse_as_system),),
    platforms=(PlatformLoaders(_traits, _platform),),
    plan_keys=(PlanKey("kubernetes", _plan_part, in_campaign="campaign", trust=_TRUST),),
    history=(_history,),
    checks=(_checks,),
    activities=(_activity,),
    report=(Reporting(page=_page, events=_events, tracker=_tracker, wording=_wording),),
    commands=(
        Subcommand(
            "kubernetes",
            "Build the image for Onethrone's pods on Kubernetes.",
            "Hosts and your shell",
            _image_command,
            parent="hosts images",
        ),
    ),
    options=(_OPTIONS,),
    planning=(Planning(rules=_plan_rules, steps=_option_steps, key_files=_key_files, packing=_packing, rank=10),),
    scenarios=(
        ScenarioNames(
            _schedules,
            scenarios=(
                "replaced-leader-pod",
                "deleted-leader-pod",
                "isolated-leader-pod",
                "deleted-in-partition",
                "all-pods-deleted",
            ),
        ),
    ),
    fault_types=(Named("delete-pod", _delete_pod),),
    host_code=(_pods_on_host, _in_pod_on_host),
)
