"""Finds the previous campaign on the same system, and which failures are new, gone, or still there.

1.  Campaigns are the folders `RESULTS/NAME/TIME`, ordered by time. A copy elsewhere has no predecessor.
2.  The predecessor is the latest earlier campaign that has ended, can be read, and has a passed or failed run of one of
    the same systems. It is only read, never written to.
3.  A failure is identified by two codes: its most frequent first violation, and its worst impact. It is new unless both
    occurred in the predecessor. Expected failures do not count, and a known bug counts only for the same bug.
4.  An earlier failure is gone if neither code occurred now, although its cause was tried again often enough (`retest`).
    Otherwise it was only not seen. It is neither if a code occurred as a warning, or still awaits its confirmation.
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
from onethrone.harness.campaign.analysis.failure_order import known_bug
from onethrone.harness.campaign.analysis.retest import Exposure, Retest, cause_of, retest
from onethrone.harness.campaign.analysis.totals import Totals, quantity, read_totals
from onethrone.harness.campaign.planning import plan as plans

_STAMP = "[0-9]" * 8 + "T" + "[0-9]" * 6 + "Z*"
TRIED_MAX = 200
"""Maximum number of earlier campaigns whose plans are read."""
NAMED_MAX = 3

Program = tuple[str, str]
"""A system and its planted bug, in any release. A system file is identified by its file name, not its path."""


class SavedCampaign(NamedTuple):
    """A campaign's folder, plan and journal totals."""

    folder: Path
    plan: plans.CampaignPlan
    totals: Totals

    @property
    def checked_targets(self) -> list[plans.Target]:
        """The targets that had at least one passed or failed run."""
        counts = ((target, self.totals.of(target.name)) for target in self.plan.all_targets)
        return [target for target, runs in counts if runs.passed or runs.failed]


class Changes(NamedTuple):
    """How the failures changed since the previous campaign, for the systems that both campaigns tested."""

    earlier: SavedCampaign
    new: list[SystemFailure]
    still_there: list[SystemFailure]
    gone: list[SystemFailure]
    """Failures of the previous campaign that were retested often enough, and did not occur again."""
    not_retested: list[tuple[SystemFailure, Retest]]
    """Failures of the previous campaign that did not occur again, but were not retested often enough."""

    @property
    def caveats(self) -> list[str]:
        """A sentence for each earlier failure that did not recur, but was retested too little to be called fixed."""
        return [
            f"The {failure.impact[0].code} failure of {failure.name} may still be there: {tested}."
            for failure, tested in self.not_retested
        ]

    def __str__(self) -> str:
        unseen = [failure for failure, _ in self.not_retested]
        parts = [
            _describe_count(self.new, "new", [failure.id for failure in self.new]) or "no new failures",
            _describe_count(self.still_there, "still failing", [failure.id for failure in self.still_there]),
            _describe_count(self.gone, "gone", [failure.impact[0].code for failure in self.gone]),
            _describe_count(unseen, "not seen but not tested enough", [failure.impact[0].code for failure in unseen]),
        ]
        started = datetime.fromtimestamp(self.earlier.totals.started_at, UTC)
        return f"Since the campaign of {started:%Y-%m-%d %H:%M} UTC: {', '.join(filter(None, parts))}."


def _describe_count(failures: list[SystemFailure], change: str, names: list[str]) -> str:
    """Formats a number of failures, such as "2 still failing (g1, g2)". Returns "" if there are none."""
    count = quantity(len(failures), "new failure") if change == "new" else f"{len(failures)} {change}"
    listed = f" ({', '.join(names)})" if names and all(names) and len(names) <= NAMED_MAX else ""
    return count + listed if failures else ""


def program_of(target: plans.Target) -> Program:
    """Returns the target's system name and planted bug, which identify it across campaigns."""
    return PurePath(target.system_name).name, target.ensemble.bug


def read(folder: Path) -> SavedCampaign:
    """Reads the plan and the journal totals of the campaign in this folder. Raises UsageError."""
    return SavedCampaign(folder, plans.read(folder / plans.PLAN), read_totals(folder))


def predecessor(campaign: SavedCampaign) -> SavedCampaign | None:
    """Returns the latest earlier campaign that has ended and tested one of the same systems, or None."""
    folder = campaign.folder.resolve()
    folders = _folders(folder.parent.parent) if folder.match(_STAMP) else []
    earlier = [other for other in folders if other.name < folder.name]
    return next(_ended_campaigns(earlier, {program_of(target) for target in campaign.plan.targets}), None)


def _folders(results: Path) -> list[Path]:
    """Returns the campaign folders in a results folder, the latest first."""
    with contextlib.suppress(OSError):
        folders = (file.parent for file in results.glob(f"*/{_STAMP}/{journal.FILE}"))
        return sorted(folders, key=lambda folder: folder.name, reverse=True)
    return []


def _ended_campaigns(folders: list[Path], programs: Collection[Program]) -> Iterator[SavedCampaign]:
    """Yields the readable campaigns that have ended and tested one of `programs`."""

    def has_wanted(targets: Collection[plans.Target]) -> bool:
        return any(program_of(target) in programs for target in targets)

    for folder in folders[:TRIED_MAX]:
        try:
            plan = plans.read(folder / plans.PLAN)
            campaign = SavedCampaign(folder, plan, read_totals(folder)) if has_wanted(plan.targets) else None
        except UsageError:
            continue
        if campaign and campaign.totals.stop_reason is not None and has_wanted(campaign.checked_targets):
            yield campaign


def changes(campaign: SavedCampaign) -> Changes | None:
    """Compares the failures with those of the previous campaign. Returns None if no earlier campaign is comparable."""
    if (earlier := predecessor(campaign)) is None:
        return None
    uses = (Counter(program_of(t) for t in each.plan.all_targets if not t.is_fast) for each in (earlier, campaign))
    ambiguous = {program for counts in uses for program, count in counts.items() if count > 1}
    before, now = _by_system(earlier, ambiguous), _by_system(campaign, ambiguous)
    shared, result = [system for system in now if system in before], Changes(earlier, [], [], [], [])
    for system in shared:
        (old_targets, old), (targets, current) = before[system], now[system]
        for failure in current:
            # The earlier campaign may not have recognized the bug yet.
            comparable = [each for each in old if known_bug(each.worst) in (None, known_bug(failure.worst))]
            if _identifying_codes(failure) <= _codes(comparable):
                result.still_there.append(failure)
            else:
                result.new.append(failure)
        current_codes = _codes(current) | codes_without_failure(campaign, targets)
        for failure in (failure for failure in old if not _identifying_codes(failure) & current_codes):
            tested = retest(
                cause_of(earlier.folder, failure.groups, failure.worst),
                failure.runs,
                _exposure(failure, old_targets, earlier.totals),
                _exposure(failure, targets, campaign.totals),
            )
            if tested.is_enough:
                result.gone.append(failure)
            else:
                result.not_retested.append((failure, tested))
    return result if shared else None


def codes_without_failure(campaign: SavedCampaign, targets: list[plans.Target]) -> set[str]:
    """Returns the codes of the findings that these targets' system had, but that did not count as failures.

    These are its warnings, including accepted warnings, and the violations that still await a rerun with normal
    timeouts.
    """
    originals = {target.original for target in targets}
    names = [target.name for target in campaign.plan.all_targets if target.original in originals]
    runs, suspects = campaign.totals.of(*names), campaign.totals.confirmations.open.values()
    unconfirmed = (code for job, suspected in suspects if job.target in names for code in suspected.codes)
    return {*runs.warnings, *runs.accepted, *unconfirmed}


def _exposure(failure: SystemFailure, targets: list[plans.Target], totals: Totals) -> Exposure:
    """Returns the number of passed or failed runs, and the coverage, of the `targets` that could repeat a failure.

    A target counts if the failure occurred with its kind of timeouts: normal or shortened.
    """
    failed_when_fast = {rate.speedup > 1 for rate in failure.rates if rate.failed}
    runs = totals.of(*(target.name for target in targets if target.is_fast in failed_when_fast))
    return Exposure(runs.passed + runs.failed, runs.coverage)


def _by_system(
    campaign: SavedCampaign, ambiguous: Collection[Program]
) -> dict[tuple[Program, str], tuple[list[plans.Target], list[SystemFailure]]]:
    """Maps each tested system to its tested targets, and its unexpected failures.

    The key includes the target's name if the program is `ambiguous`, which means that several targets use it.
    """
    failures = [failure for failure in by_system.failures(campaign.plan, campaign.totals) if not failure.expected]
    systems: dict[tuple[Program, str], tuple[list[plans.Target], list[SystemFailure]]] = {}
    for target in campaign.checked_targets:
        key = program_of(target), target.original if program_of(target) in ambiguous else ""
        targets, _ = systems.setdefault(key, ([], [each for each in failures if target.name in each.targets]))
        targets.append(target)
    return systems


def _codes(failures: list[SystemFailure]) -> set[str]:
    """Returns the codes of all violations that these failures had."""
    return {impact.code for failure in failures for impact in failure.impact}


def _identifying_codes(failure: SystemFailure) -> set[str]:
    """Returns the codes that identify a failure: its most frequent first violation, and its worst impact."""
    return {max(failure.groups, key=lambda group: group.runs).failure.signature.code, failure.impact[0].code}
