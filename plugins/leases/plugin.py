"""Declares the plug-in `leases` (`onethrone.plugin`)."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from onethrone.declarations.systems import SystemLoader
from onethrone.extension import Offer
from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.checker.checks import Checks
    from onethrone.checker.model.extensions import HistoryExtension
    from onethrone.harness.runs.activity import Activity
    from onethrone.harness.systems.interface import System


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
    from onethrone.harness.systems.reports import OpReport

    return OpReport


def _file_kind() -> object:
    from onethrone.plugins.leases.file_kind import LeaseFileKind

    return LeaseFileKind()


PLUGIN = Plugin(
    name="leases",
    summary="Tests programs that compete for a lease.",
    offers=(
        Offer("onethrone system", "leases", _file_kind),
        Offer("onethrone.systems", "CandidateReport", _op_report),
    ),
    system_loaders=(
        SystemLoader(
            noun="lease file",
            load=_system_from,
            key="store",
            sets_hosts=True,
            why_unmixable=(
                "a lease-based election cannot be mixed with another system or release",
                "All candidates run the same program. To choose the lock service, set `store` in the system file.",
            ),
        ),
    ),
    history=(_history,),
    checks=(_checks,),
    activities=(_activity,),
)
