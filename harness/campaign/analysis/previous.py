"""The campaign before this one on the same system, and which failures are new, gone, or still there.

1.  Campaigns are the folders `RESULTS/NAME/TIME`, in the order of their times.  A copy elsewhere has no predecessor.
2.  The predecessor is the latest earlier one that has ended, can be read, and judged a run of one of the same systems.
    It is only read, never written to.
3.  A failure is known by two codes: its most frequent first violation, and its worst damage.  It is new unless both
    occurred in the predecessor.  Expected failures do not count.
4.  An earlier failure is gone if neither occurred now, although its system ran at a speed at which it had failed.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Collection, Iterator
from datetime import UTC, datetime
from pathlib import Path, PurePath
from typing import NamedTuple

from onethrone.harness import UsageError
from onethrone.harness.campaign import journal
from onethrone.harness.campaign.analysis import by_system
from onethrone.harness.campaign.analysis.by_system import SystemFailure
from onethrone.harness.campaign.analysis.totals import Totals, quantity, read_totals
from onethrone.harness.campaign.planning import plan as plans

_STAMP = "[0-9]" * 8 + "T" + "[0-9]" * 6 + "Z*"
TRIED_MAX = 200
"""Maximum number of earlier campaigns whose plans are read."""
NAMED_MAX = 3

Program = tuple[str, str]
"""A system and its planted bug, in any release.  A system file counts by its name, wherever it is."""


class SavedCampaign(NamedTuple):
    """A campaign, as far as its plan and its journal go."""

    folder: Path
    plan: plans.CampaignPlan
    totals: Totals

    @property
    def checked_targets(self) -> list[plans.Target]:
        """The targets that had a run with a verdict."""
        counts = ((target, self.totals.of(target.name)) for target in self.plan.all_targets)
        return [target for target, runs in counts if runs.passed or runs.failed]


class Changes(NamedTuple):
    """The failures of the systems that a campaign and its predecessor both tested."""

    earlier: SavedCampaign
    new: list[SystemFailure]
    still_there: list[SystemFailure]
    gone: list[SystemFailure]
    not_run: list[SystemFailure]
    """The last two are failures of the predecessor."""

    def __str__(self) -> str:
        parts = [
            _count(self.new, "new", [failure.id for failure in self.new]) or "no new failures",
            _count(self.still_there, "still failing", [failure.id for failure in self.still_there]),
            _count(self.gone, "no longer seen", [failure.impact[0].code for failure in self.gone]),
            _count(self.not_run, "not retested", []),
        ]
        started = datetime.fromtimestamp(self.earlier.totals.started_at, UTC)
        return f"Since the campaign of {started:%Y-%m-%d %H:%M} UTC: {', '.join(filter(None, parts))}."


def _count(failures: list[SystemFailure], change: str, names: list[str]) -> str:
    count = quantity(len(failures), "new failure") if change == "new" else f"{len(failures)} {change}"
    listed = f" ({', '.join(names)})" if names and all(names) and len(names) <= NAMED_MAX else ""
    return count + listed if failures else ""


def program_of(target: plans.Target) -> Program:
    return PurePath(target.system_name).name, target.ensemble.bug


def read(folder: Path) -> SavedCampaign:
    """Raises UsageError."""
    return SavedCampaign(folder, plans.read(folder / plans.PLAN), read_totals(folder))


def latest(results: Path) -> SavedCampaign | None:
    """The latest campaign in `results` that has ended, can be read, and judged a run."""
    return next(_ended(_folders(results)), None)


def predecessor(campaign: SavedCampaign) -> SavedCampaign | None:
    """See rule 2."""
    folder = campaign.folder.resolve()
    folders = _folders(folder.parent.parent) if folder.match(_STAMP) else []
    earlier = [other for other in folders if other.name < folder.name]
    return next(_ended(earlier, {program_of(target) for target in campaign.plan.targets}), None)


def _folders(results: Path) -> list[Path]:
    """The latest first."""
    with contextlib.suppress(OSError):
        folders = (file.parent for file in results.glob(f"*/{_STAMP}/{journal.FILE}"))
        return sorted(folders, key=lambda folder: folder.name, reverse=True)
    return []


def _ended(folders: list[Path], programs: Collection[Program] = ()) -> Iterator[SavedCampaign]:
    """Those that judged a run of one of the `programs`, or of any if none is given."""

    def has_wanted(targets: Collection[plans.Target]) -> bool:
        return any(not programs or program_of(target) in programs for target in targets)

    for folder in folders[:TRIED_MAX]:
        try:
            plan = plans.read(folder / plans.PLAN)
            campaign = SavedCampaign(folder, plan, read_totals(folder)) if has_wanted(plan.targets) else None
        except UsageError:
            continue
        if campaign and campaign.totals.stop_reason is not None and has_wanted(campaign.checked_targets):
            yield campaign


def changes(campaign: SavedCampaign) -> Changes | None:
    """What changed since the predecessor; None if there is none, or if no system had a verdict in both."""
    if (earlier := predecessor(campaign)) is None:
        return None
    uses = (Counter(program_of(t) for t in each.plan.all_targets if not t.is_fast) for each in (earlier, campaign))
    ambiguous = {program for counts in uses for program, count in counts.items() if count > 1}
    before, now = _by_system(earlier, ambiguous), _by_system(campaign, ambiguous)
    shared, result = [system for system in now if system in before], Changes(earlier, [], [], [], [])
    for system in shared:
        (_, old), (speeds, current) = before[system], now[system]
        old_codes, current_codes = ({impact.code for each in side for impact in each.impact} for side in (old, current))
        for failure in current:
            (result.still_there if _known_by(failure) <= old_codes else result.new).append(failure)
        for failure in (failure for failure in old if not _known_by(failure) & current_codes):
            ran_again = any(rate.failed and (rate.speedup > 1) in speeds for rate in failure.rates)
            (result.gone if ran_again else result.not_run).append(failure)
    return result if shared else None


def _by_system(
    campaign: SavedCampaign, ambiguous: Collection[Program]
) -> dict[tuple[Program, str], tuple[set[bool], list[SystemFailure]]]:
    """Whether each system's runs were fast, and its failures.  Names tell apart the targets of one program."""
    failures = [failure for failure in by_system.failures(campaign.plan, campaign.totals) if not failure.expected]
    systems: dict[tuple[Program, str], tuple[set[bool], list[SystemFailure]]] = {}
    for target in campaign.checked_targets:
        key = program_of(target), target.original if program_of(target) in ambiguous else ""
        speeds, _ = systems.setdefault(key, (set(), [each for each in failures if target.name in each.targets]))
        speeds.add(target.is_fast)
    return systems


def _known_by(failure: SystemFailure) -> set[str]:
    return {max(failure.groups, key=lambda group: group.runs).failure.signature.code, failure.impact[0].code}
