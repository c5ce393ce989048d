"""Declares the plug-in `incidents` (`onethrone.plugin`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.declarations.commands import Subcommand
from onethrone.extension import Offer
from onethrone.plugin import Planning, Plugin, Reporting

if TYPE_CHECKING:
    from onethrone.checker.model.extensions import HistoryExtension
    from onethrone.harness.plan.option_steps import OptionSteps
    from onethrone.harness.report.elections.leader_changes import ChangeFinder
    from onethrone.harness.report.extension import PageExtension
    from onethrone.harness.report.wording import WordingSource


def _command() -> object:
    from onethrone.plugins.incidents.command import command

    return command


def _import_logs() -> object:
    from onethrone.plugins.incidents.api import import_logs

    return import_logs


def _history() -> tuple[HistoryExtension, ...]:
    from onethrone.plugins.incidents.imported import EXTENSIONS

    return EXTENSIONS


def _wording() -> WordingSource:
    from onethrone.plugins.incidents.report.verdict_wording import wording

    return wording


def _copy_summary() -> object:
    from onethrone.plugins.incidents.analysis.summary_file import copy

    return copy


def _option_steps() -> OptionSteps:
    from onethrone.plugins.incidents.guessed_release import IncidentSteps

    return IncidentSteps()


def _page() -> type[PageExtension]:
    from onethrone.plugins.incidents.report.page import IncidentPage

    return IncidentPage


def _changes() -> ChangeFinder:
    from onethrone.plugins.incidents.report.page import find_changes

    return find_changes


PLUGIN = Plugin(
    name="incidents",
    summary="Turns the logs of a real incident into a run.",
    switched_on_by="`onethrone import`",
    commands=(
        Subcommand(
            "import", "Analyze the logs of a real incident, and guess its faults.", "Reproduce a failure", _command
        ),
    ),
    offers=(
        Offer("schedules", "incident.json", _copy_summary),
        Offer("onethrone", "import_logs", _import_logs),
    ),
    history=(_history,),
    report=(Reporting(page=_page, changes=_changes, file="incident.json", wording=_wording),),
    planning=(Planning(steps=_option_steps, file="incident.json"),),
)
