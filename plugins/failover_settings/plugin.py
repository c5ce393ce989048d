"""Declares the plug-in `failover_settings` (`onethrone.plugin`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.checker.checks import Checks


def _checks() -> Checks:
    from onethrone.plugins.failover_settings.guarantee import SettingChecks

    return SettingChecks()


PLUGIN = Plugin(
    name="failover_settings",
    summary="Checks that a primary's failover settings do what they promise.",
    checks=(_checks,),
)
