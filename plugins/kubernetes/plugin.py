"""Declares the plug-in `kubernetes` (`onethrone.plugin`)."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from onethrone.declarations.platforms import PlatformLoaders
from onethrone.declarations.systems import SystemLoader, Unlisted
from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.harness.plan.platform import TraitsReader
    from onethrone.harness.systems.interface import System


def _traits() -> TraitsReader:
    from onethrone.plugins.kubernetes.plan.traits import read_traits

    return read_traits


def _refuse_as_system(path: Path) -> None:
    from onethrone.plugins.kubernetes.systems.kubernetes_files import refuse

    refuse(path)


def _labeled() -> type[System]:
    from onethrone.plugins.kubernetes.systems.labeled import Labeled

    return Labeled


PLUGIN = Plugin(
    name="kubernetes",
    summary="Tests a system on a Kubernetes cluster.",
    systems=(Unlisted("labeled", _labeled),),
    system_loaders=(SystemLoader(noun="Kubernetes manifest", refuse=_refuse_as_system),),
    platforms=(PlatformLoaders(_traits, object),),
)
