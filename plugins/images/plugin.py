"""Declares the plug-in `images` (`onethrone.plugin`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.declarations.plan_keys import ANY_TEXT, KeyTrust, PlanKey
from onethrone.extension import Named
from onethrone.plugin import Planning, Plugin

if TYPE_CHECKING:
    from types import ModuleType

    from onethrone.harness.reproduce.pack.inputs import Packing
    from onethrone.harness.systems.packages.source import ProgramSource


def _plan_part() -> type:
    from onethrone.plugins.images.plan import ImagesPart

    return ImagesPart


_TRUST = KeyTrust(
    data={"images": ANY_TEXT},  # only a digest is taken from it, for an image that the system names
)


def _program_source() -> ProgramSource:
    from onethrone.plugins.images.program_source import ImageFetcher

    return ImageFetcher()


def _packing() -> Packing:
    from onethrone.plugins.images.packing import ImagePacking

    return ImagePacking()


def _container_on_host() -> ModuleType:
    from onethrone.plugins.images.injector import container

    return container


PLUGIN = Plugin(
    name="images",
    summary="Runs servers from container images.",
    program_sources=(Named("image", _program_source),),
    plan_keys=(PlanKey("images", _plan_part, in_campaign=None, trust=_TRUST),),
    planning=(Planning(packing=_packing),),
    host_code=(_container_on_host,),
)
