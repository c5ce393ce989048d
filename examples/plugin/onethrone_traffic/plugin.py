"""Declares the plug-in. Every command imports this module, so loaders import the rest on demand."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.declarations.options import OptionGroup, PluginOption
from onethrone.declarations.plan_keys import KeyTrust, PlanKey
from onethrone.extension import Named
from onethrone.plugin import Plugin, Reporting

if TYPE_CHECKING:
    from types import ModuleType

    from onethrone.checker.checks import Checks
    from onethrone.checker.model.extensions import HistoryExtension
    from onethrone.harness.plan.keys import PlanPart
    from onethrone.harness.report.extension import PageExtension
    from onethrone.harness.runs.activity import Activity
    from onethrone.nemesis.fault_types.interface import FaultType


def _fault() -> FaultType:
    from onethrone_traffic.fault import ForgetNeighbors

    return ForgetNeighbors()


def _on_host() -> ModuleType:
    from onethrone_traffic import on_host

    return on_host


def _ops() -> list[HistoryExtension]:
    from onethrone_traffic.ops import TRAFFIC

    return [TRAFFIC]


def _plan_part() -> type[PlanPart]:
    from onethrone_traffic.plan import TrafficPart

    return TrafficPart


def _activity() -> type[Activity]:
    from onethrone_traffic.activity import MeasureTraffic

    return MeasureTraffic


def _checks() -> Checks:
    from onethrone_traffic.checks import TrafficChecks

    return TrafficChecks()


def _page() -> type[PageExtension]:
    from onethrone_traffic.page import TrafficPage

    return TrafficPage


LIMIT = PluginOption(
    "max_packet_rate", int, "Allow each host to send N packets a second. Default: 5000.", "N", key="traffic.limit"
)

PLUGIN = Plugin(
    name="traffic",
    summary="Finds packet storms.",
    fault_types=(Named("forget-neighbors", _fault),),
    host_code=(_on_host,),
    history=(_ops,),
    plan_keys=(PlanKey("traffic", _plan_part, trust=KeyTrust()),),
    options=(OptionGroup(heading="Traffic", options=(LIMIT,), commands=("campaign",)),),
    activities=(_activity,),
    checks=(_checks,),
    report=(Reporting(page=_page),),
)
