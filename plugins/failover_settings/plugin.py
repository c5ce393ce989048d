"""Declares the plug-in `failover_settings` (`onethrone.plugin`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.plugin import Plugin, Reporting

if TYPE_CHECKING:
    from onethrone.checker.checks import Checks
    from onethrone.harness.report.extension import PageExtension
    from onethrone.harness.report.wording import WordingSource


def _checks() -> Checks:
    from onethrone.plugins.failover_settings.guarantee import SettingChecks

    return SettingChecks()


def _wording() -> WordingSource:
    from onethrone.plugins.failover_settings.verdict_wording import wording

    return wording


def _page() -> type[PageExtension]:
    from onethrone.plugins.failover_settings.page import SettingsPage

    return SettingsPage


PLUGIN = Plugin(
    name="failover_settings",
    summary="Checks that a primary's failover settings work as documented.",
    checks=(_checks,),
    report=(Reporting(page=_page, wording=_wording),),
)
