"""Declares the plug-in `leases` (`onethrone.plugin`)."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from onethrone.declarations.options import OptionGroup, PathValue, PluginOption
from onethrone.declarations.scenarios import ScenarioNames, TargetName
from onethrone.declarations.systems import SystemLoader
from onethrone.extension import Lazy, Named
from onethrone.plugin import Campaigning, Planning, Plugin, Reporting

if TYPE_CHECKING:
    from onethrone.systems import System


def _system_from(path: Path) -> type[System]:
    from onethrone.plugins.leases.systems.system import load_class

    return load_class(path)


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
            choices=Lazy("onethrone.plugins.leases.systems.stores:names()"),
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


PLUGIN = Plugin(
    name="leases",
    summary="Tests programs that compete for a lease.",
    switched_on_by="--candidate",
    needs=("applications", "conda", "images", "system_files"),  # the first for its fault `lose-replies`
    extends=("bisect", "failover_times", "known_bugs"),
    campaigns=(
        Campaigning(
            planning=Lazy("onethrone.plugins.leases.campaign:LeaseCampaigns()"),
            election=Lazy("onethrone.plugins.leases.campaign_counting:LeaseCounting()"),
        ),
    ),
    lists=(Named("stores", Lazy("onethrone.plugins.leases.store_list:TOPIC")),),
    system_loaders=(
        SystemLoader(
            noun="lease file",
            load=_system_from,
            key="store",
            sets_hosts=True,
            has_other_hosts=True,
            why_no_speedup="the candidates' lease duration does not come from a timeout setting (docs/lease-files.md)",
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
    history=(Lazy("onethrone.plugins.leases.checker.history:EXTENSIONS"),),
    checks=(Lazy("onethrone.plugins.leases.checker.checks:LeaseChecks()"),),
    fault_types=(Named("break-requests", Lazy("onethrone.plugins.leases.nemesis.break_requests:BreakRequests()")),),
    host_code=(Lazy("onethrone.plugins.leases.injector"), Lazy("onethrone.plugins.leases.injector.requests")),
    activities=(Lazy("onethrone.plugins.leases.runs.activity:LeaseActivity"),),
    report=(
        Reporting(
            page=Lazy("onethrone.plugins.leases.report.page:LeasePage"),
            events=Lazy("onethrone.plugins.leases.report.events:SOURCE"),
            changes=Lazy("onethrone.plugins.leases.report.failovers:find_changes"),
            tracker=Lazy("onethrone.plugins.leases.tracker:CandidateTracker"),
            status=Lazy("onethrone.plugins.leases.report.live_view:CandidatesStatus"),
            wording=Lazy("onethrone.plugins.leases.report.verdict_wording:wording"),
        ),
    ),
    options=(_OPTIONS,),
    planning=(
        Planning(
            rules=Lazy("onethrone.plugins.leases.plan_rules:LeasePlanRules()"),
            steps=Lazy("onethrone.plugins.leases.candidate_options:CandidateSteps()"),
            system_inputs=Lazy("onethrone.plugins.leases.inputs:LeaseInputs()"),
        ),
    ),
    scenarios=(
        ScenarioNames(
            Lazy("onethrone.plugins.leases.schedules:LeaseSchedules()"),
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
