"""Declares the plug-in `applications` (`onethrone.plugin`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.declarations.plan_keys import ANY_TEXT, KeyTrust, PlanKey
from onethrone.extension import Offer
from onethrone.plugin import Campaigning, Plugin, Reporting

if TYPE_CHECKING:
    from onethrone.checker.checks import Checks
    from onethrone.checker.model.extensions import HistoryExtension
    from onethrone.harness.campaign.jobs.extension import CampaignCounting
    from onethrone.harness.report.wording import VerdictWording
    from onethrone.harness.reproduce.shrink_on_hosts.extension import RegressionTests
    from onethrone.harness.runs.activity import Activity
    from onethrone.harness.runs.series.extension import SeriesRules


def _plan_part() -> type:
    from onethrone.plugins.applications.plan.schema import ApplicationsPart

    return ApplicationsPart


_TRUST = KeyTrust(
    data={
        "applications.name": r"\w[\w.-]*",
        "applications.restart": r"[\w:-]+",
        "applications.rules_out": ANY_TEXT,
        "applications.original.*": ANY_TEXT,  # an untrusted plan loses it
    },
    effects={
        "applications.command": "this command runs on the application's host",
        "applications.files.*": "this file or folder is sent from this machine to the application's host",
        "applications.pypi": "pip may run the build scripts of this package and its dependencies on this machine",
        **dict.fromkeys(
            ("applications.write", "applications.list", "applications.read"),
            "this request is sent to the cluster, along with the value of any environment variable that it names",
        ),
    },
)


def _history() -> tuple[HistoryExtension, ...]:
    from onethrone.plugins.applications.checker.history import EXTENSIONS

    return EXTENSIONS


def _checks() -> Checks:
    from onethrone.plugins.applications.checker.checks import ApplicationChecks

    return ApplicationChecks()


def _activity() -> type[Activity]:
    from onethrone.plugins.applications.runs.activity import ApplicationActivity

    return ApplicationActivity


def _routed_client() -> object:
    from onethrone.harness.workloads.interface import RoutedClient

    return RoutedClient


def _services_in_pods() -> object:
    from onethrone.plugins.applications.kubernetes import SERVICES

    return SERVICES


def _worker_inputs() -> object:
    from onethrone.plugins.applications.worker_inputs import ApplicationInputs

    return ApplicationInputs()


def _campaign_counting() -> CampaignCounting:
    from onethrone.plugins.applications.campaign_counting import ApplicationCounting

    return ApplicationCounting()


def _series_rules() -> SeriesRules:
    from onethrone.plugins.applications.series import ApplicationSeries

    return ApplicationSeries()


def _regression_tests() -> RegressionTests:
    from onethrone.plugins.applications.regression_test import ApplicationTests

    return ApplicationTests()


def _wording() -> VerdictWording:
    from onethrone.plugins.applications.report.verdict_wording import ApplicationWording

    return ApplicationWording()


PLUGIN = Plugin(
    name="applications",
    summary="Tests the user's application through the failovers of its database.",
    campaigns=(Campaigning(tests=_regression_tests, series=_series_rules, counting=_campaign_counting),),
    extends=("dask",),
    offers=(
        Offer("kubernetes", "applications", _services_in_pods),
        Offer("onethrone.systems", "Application", _routed_client),
        Offer("dask", "applications", _worker_inputs),
    ),
    plan_keys=(PlanKey("applications", _plan_part, in_campaign="target", trust=_TRUST),),
    history=(_history,),
    checks=(_checks,),
    activities=(_activity,),
    report=(Reporting(wording=_wording),),
)
