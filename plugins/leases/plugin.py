"""Declares the plug-in `leases` (`onethrone.plugin`)."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from onethrone.declarations.options import OptionGroup, PathValue, PluginOption
from onethrone.declarations.scenarios import ScenarioNames, TargetName
from onethrone.declarations.systems import SystemLoader
from onethrone.extension import Offer
from onethrone.plugin import Campaigning, Planning, Plugin, Reporting

if TYPE_CHECKING:
    from onethrone.checker.checks import Checks
    from onethrone.checker.model.extensions import HistoryExtension
    from onethrone.harness.campaign.jobs.extension import ElectionCounting
    from onethrone.harness.campaign.planning.extension import CampaignPlanning
    from onethrone.harness.plan.option_steps import OptionSteps
    from onethrone.harness.plan.rules import PlanRules
    from onethrone.harness.plan.system_inputs import SystemInputs
    from onethrone.harness.report.elections.leader_changes import ChangeFinder
    from onethrone.harness.report.events.interface import EventSource
    from onethrone.harness.report.extension import PageExtension
    from onethrone.harness.report.wording import WordingSource
    from onethrone.harness.results.timeline.timeline import TimelineTracker
    from onethrone.harness.runs.activity import Activity
    from onethrone.harness.runs.live_view.status import ElectionStatus
    from onethrone.nemesis.scenario import ScenarioSet
    from onethrone.systems import System


def _system_from(path: Path) -> type[System]:
    from onethrone.plugins.leases.systems.system import load_class

    return load_class(path)


def _history() -> tuple[HistoryExtension, ...]:
    from onethrone.plugins.leases.checker.history import EXTENSIONS

    return EXTENSIONS


def _checks() -> Checks:
    from onethrone.plugins.leases.checker.checks import LeaseChecks

    return LeaseChecks()


def _activity() -> type[Activity]:
    from onethrone.plugins.leases.runs.activity import LeaseActivity

    return LeaseActivity


def _op_report() -> object:
    from onethrone.systems import OpReport

    return OpReport


def _file_kind() -> object:
    from onethrone.plugins.leases.file_kind import LeaseFileKind

    return LeaseFileKind()


def _election_counting() -> ElectionCounting:
    from onethrone.plugins.leases.campaign_counting import LeaseCounting

    return LeaseCounting()


def _failover_timing() -> object:
    from onethrone.plugins.leases.failover_timing import LeaseTiming

    return LeaseTiming()


def _bisect_subject() -> object:
    from onethrone.plugins.leases.bisect_subject import CandidateLibrary

    return CandidateLibrary()


def _wording() -> WordingSource:
    from onethrone.plugins.leases.report.verdict_wording import wording

    return wording


def _store_list() -> object:
    from onethrone.harness.cli.list import ListTopic
    from onethrone.plugins.leases.systems import stores

    return ListTopic(
        lambda: [{"name": name, "description": stores.describe(name)} for name in stores.names()],
        "Choose one with --store NAME --candidate COMMAND. Any other system can also be the lock service.",
    )


def _known_bugs() -> object:
    from onethrone.plugins.leases.known_bugs import LIBRARY_BUGS

    return LIBRARY_BUGS


def _store_names() -> Iterable[str]:
    from onethrone.plugins.leases.systems.stores import names

    return names()


_OPTIONS = OptionGroup(
    heading="Programs that hold a lock",
    options=(
        PluginOption(
            "candidate",
            str,
            "The command that starts your program. Several copies (the candidates) compete for a lock, and each must "
            "keep printing the word ACT while it is the leader. Files named in the command are copied to the hosts. "
            "The command may begin with the name of a container image, such as ghcr.io/me/operator:1.2.",
            metavar="COMMAND",
        ),
        PluginOption(
            "store",
            PathValue,
            "The lock service that your program uses, such as etcd, patroni or a Compose file (see `onethrone list "
            "stores`).",
            metavar="STORE",
            choices=_store_names,
        ),
        PluginOption(
            "stores", int, "Run the lock service on N hosts. Default: 1, or 3 for a replicated database.", range=(1, 9)
        ),
        PluginOption(
            "lease_time_s",
            float,
            "The lock's lease duration (TTL), which your program receives as ONETHRONE_LEASE_S. Default: a typical "
            "value for the lock service.",
            metavar="15s",
            range=(0.1, 3600),
        ),
        PluginOption(
            "probe",
            str,
            "A command that tells Onethrone who the leader is, for programs that cannot print ACT. It runs repeatedly"
            " on each host, and must exit with 0 only while that host's candidate is the leader.",
            metavar="COMMAND",
        ),
    ),
    also_reads=("pypi", "upload"),
    commands=("campaign",),
    names_system=True,
)


def _plan_rules() -> PlanRules:
    from onethrone.plugins.leases.plan_rules import LeasePlanRules

    return LeasePlanRules()


def _option_steps() -> OptionSteps:
    from onethrone.plugins.leases.candidate_options import CandidateSteps

    return CandidateSteps()


def _system_inputs() -> SystemInputs:
    from onethrone.plugins.leases.inputs import LeaseInputs

    return LeaseInputs()


def _schedules() -> ScenarioSet:
    from onethrone.plugins.leases.schedules import LeaseSchedules

    return LeaseSchedules()


def _page() -> type[PageExtension]:
    from onethrone.plugins.leases.report.page import LeasePage

    return LeasePage


def _events() -> EventSource:
    from onethrone.plugins.leases.report.events import SOURCE

    return SOURCE


def _changes() -> ChangeFinder:
    from onethrone.plugins.leases.report.failovers import find_changes

    return find_changes


def _tracker() -> type[TimelineTracker]:
    from onethrone.plugins.leases.tracker import CandidateTracker

    return CandidateTracker


def _status() -> type[ElectionStatus]:
    from onethrone.plugins.leases.report.live_view import CandidatesStatus

    return CandidatesStatus


def _campaign_planning() -> CampaignPlanning:
    from onethrone.plugins.leases.campaign import LeaseCampaigns

    return LeaseCampaigns()


PLUGIN = Plugin(
    name="leases",
    summary="Tests programs that compete for a lease.",
    switched_on_by="--candidate",
    needs=("conda", "images", "system_files"),
    extends=("bisect", "failover_times", "known_bugs"),
    campaigns=(Campaigning(planning=_campaign_planning, election=_election_counting),),
    offers=(
        Offer("onethrone list", "stores", _store_list),
        Offer("known_bugs", "leases", _known_bugs),
        Offer("onethrone system", "leases", _file_kind),
        Offer("onethrone.systems", "CandidateReport", _op_report),
        Offer("bisect", "lease", _bisect_subject),
        Offer("failover_times", "leases", _failover_timing),
    ),
    system_loaders=(
        SystemLoader(
            noun="lease file",
            load=_system_from,
            key="store",
            sets_hosts=True,
            has_other_hosts=True,
            why_no_speedup="the candidates' lease duration does not come from a timeout setting (see docs/leases.md)",
            why_no_thresholds="the system has no snapshot or batch settings",
            time_names={
                "lease_s": "lease_s (--lease-time)",
                "detect_s": "[lease] duration_s",
                "convergence": "the lock service's failover deadline",
            },
            why_unmixable=(
                "a lease-based election cannot be mixed with another system or release",
                "All candidates run the same program. To choose the lock service, set `store` in the system file.",
            ),
        ),
    ),
    history=(_history,),
    checks=(_checks,),
    activities=(_activity,),
    report=(
        Reporting(page=_page, events=_events, changes=_changes, tracker=_tracker, status=_status, wording=_wording),
    ),
    options=(_OPTIONS,),
    planning=(Planning(rules=_plan_rules, steps=_option_steps, system_inputs=_system_inputs),),
    scenarios=(
        ScenarioNames(
            _schedules,
            scenarios=(
                "isolated-holder",
                "brief-refusal",
                "refused-holder",
                "paused-holder",
                "slow-replies",
                "holder-clock-back",
                "partitioned-waiters",
                "disrupted-waiter",
                "waiters-lose-replies",
                "store-down",
                "store-paused",
                "store-leader-down",
                "store-leader-paused",
                "holder-beside-primary",
            ),
            targets=(TargetName("working"), TargetName("waiting"), TargetName("candidates", one="waiting")),
        ),
    ),
)
