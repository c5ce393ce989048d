"""Declares the plug-in `compose` (`onethrone.plugin`)."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from onethrone.declarations.systems import SystemLoader
from onethrone.extension import Offer
from onethrone.plugin import Campaigning, Planning, Plugin
from onethrone.plugins.compose import FILE_NAMES

if TYPE_CHECKING:
    from onethrone.harness.campaign.planning.extension import CampaignPlanning
    from onethrone.harness.plan.option_steps import OptionSteps
    from onethrone.harness.plan.rules import PlanRules
    from onethrone.harness.plan.system_inputs import SystemInputs
    from onethrone.harness.reproduce.pack.inputs import Packing
    from onethrone.harness.runs.activity import Activity
    from onethrone.systems import System


SUFFIXES = (".yaml", ".yml")


def _system_from(path: Path) -> type[System]:
    from onethrone.plugins.compose.system import load_class

    return load_class(path)


def _activity() -> type[Activity]:
    from onethrone.plugins.compose.activity import ComposeActivity

    return ComposeActivity


def _project_offer() -> object:
    from onethrone.plugins.compose.applications import PROJECT_OFFER

    return PROJECT_OFFER


def _file_kind() -> object:
    from onethrone.plugins.compose.file_kind import ComposeFileKind

    return ComposeFileKind()


def _plan_rules() -> PlanRules:
    from onethrone.plugins.compose.plan_rules import ComposePlanRules

    return ComposePlanRules()


def _option_steps() -> OptionSteps:
    from onethrone.plugins.compose.option_steps import ComposeSteps

    return ComposeSteps()


def _system_inputs() -> SystemInputs:
    from onethrone.plugins.compose.inputs import ComposeInputs

    return ComposeInputs()


def _packing() -> Packing:
    from onethrone.plugins.compose.packing import ComposePacking

    return ComposePacking()


def _campaign_planning() -> CampaignPlanning:
    from onethrone.plugins.compose.campaign import ComposeCampaigns

    return ComposeCampaigns()


PLUGIN = Plugin(
    name="compose",
    summary="Tests the cluster in a Compose file.",
    switched_on_by="--system with a Compose file",
    needs=("attach", "conda", "images", "system_files"),  # docker-compose comes from conda-forge
    extends=("applications",),
    campaigns=(Campaigning(planning=_campaign_planning),),
    offers=(
        Offer("onethrone system", "compose", _file_kind),
        Offer("applications", "compose", _project_offer),
    ),
    system_loaders=(
        SystemLoader(
            noun="Compose file",
            load=_system_from,
            suffixes=SUFFIXES,
            key="compose",
            rank=10,
            names_in_folder=FILE_NAMES,
            sets_hosts=True,
            why_no_speedup="the servers' timeouts come from the Compose file, and can only be shortened there",
            why_no_thresholds="the servers' thresholds come from the Compose file, and can only be lowered there",
        ),
    ),
    activities=(_activity,),
    planning=(Planning(rules=_plan_rules, steps=_option_steps, system_inputs=_system_inputs, packing=_packing),),
)
