"""Declares the plug-in `system_files` (`onethrone.plugin`)."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from onethrone.declarations.commands import Subcommand
from onethrone.declarations.systems import SystemLoader
from onethrone.extension import Offer
from onethrone.plugin import Campaigning, Planning, Plugin

if TYPE_CHECKING:
    from onethrone.harness.campaign.planning.extension import CampaignPlanning
    from onethrone.harness.plan.system_inputs import SystemInputs
    from onethrone.harness.reproduce.pack.inputs import Packing
    from onethrone.systems import System


def _command() -> object:
    from onethrone.plugins.system_files.command import system

    return system


def _system_from(path: Path) -> type[System]:
    from onethrone.plugins.system_files.system import load_class

    return load_class(path)


def _log_formats() -> object:
    from onethrone.plugins.system_files.log_format import TomlLogFormats

    return TomlLogFormats()


def _system_inputs() -> SystemInputs:
    from onethrone.plugins.system_files.inputs import TomlInputs

    return TomlInputs()


def _packing() -> Packing:
    from onethrone.plugins.system_files.packing import SystemFilePacking

    return SystemFilePacking()


def _campaign_planning() -> CampaignPlanning:
    from onethrone.plugins.system_files.campaign import SystemFileCampaigns

    return SystemFileCampaigns()


PLUGIN = Plugin(
    name="system_files",
    summary="Tests a system that a TOML file describes.",
    needs=("images",),
    extends=("attach",),
    campaigns=(Campaigning(planning=_campaign_planning),),
    offers=(Offer("log formats", "toml", _log_formats),),
    system_loaders=(SystemLoader(noun="system file", load=_system_from, suffixes=(".toml",), rank=100),),
    commands=(
        Subcommand("system", "Describe your own system in a TOML file, and check it.", "Test your system", _command),
    ),
    planning=(Planning(system_inputs=_system_inputs, packing=_packing, rank=5),),
)
