"""Groups a campaign's failed runs by their signatures, and describes the replays and shrinks of a group.

A run that looks like a known bug shares a group only with runs that look like the same bug, or it would hide them.
Groups are numbered in the order of their first runs, so "g1" keeps its name while the campaign goes on.
`related_groups` decides which groups are the same failure.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any, Literal, NamedTuple

import msgspec

from onethrone.harness.campaign import journal
from onethrone.harness.campaign.analysis.failure_order import known_bug
from onethrone.harness.campaign.analysis.run_list import CampaignRun
from onethrone.harness.campaign.jobs.coverage import add_counts
from onethrone.harness.campaign.jobs.outcome import Failure, Signature
from onethrone.harness.campaign.journal import Amount, Measure
from onethrone.harness.results.shrink_file import ShrunkCase

GROUPS_MAX = 200
"""Maximum number of distinct failures."""
FOLDERS_MAX = 10


class GroupKey(NamedTuple):
    """What all failed runs of a group have in common."""

    signature: Signature
    known_bug: str | None

    @classmethod
    def of(cls, failure: Failure) -> GroupKey:
        """Returns the key of the group that a failed run belongs to."""
        return cls(failure.signature, known_bug(failure))


class Occurrences(msgspec.Struct):
    """The runs of one target that belong to a failure group."""

    runs: int = 0
    notable: list[Failure] = []
    """The first failure, and each later one with a violation code that is new, in order."""
    impact: dict[str, int] = {}
    """Code of a violation -> number of these runs that had one."""
    without_first: int = 0
    """Number of these runs that had only later violations of the group (see `add_reproduced`)."""
    probes: list[str] = []
    """The distinct probes during which these runs failed."""


class FailureGroup(msgspec.Struct):
    """The failed runs that have the same `GroupKey`."""

    id: str
    failure: Failure
    """The group's first failure."""
    target: str
    servers: int
    fault_set: str
    at: float
    """When it was counted, in seconds since 1970."""
    runs: int = 0
    folders: list[str] = []
    """Some of its runs that are still on disk."""
    follow_ups: dict[str, dict[str, Any]] = {}
    """The results of replay and shrink: see `FollowUp`."""
    worker: str = ""
    """Where the first failure happened."""
    occurrences: dict[str, Occurrences] = {}
    """By target."""
    first_job: str = ""
    """The id of the run with the first failure."""


Status = Literal["shrunk", "not-smaller", "not-reproduced", "out-of-time", "covered", "off", "failed"]


class FollowUp(msgspec.Struct):
    """The result of a replay or a shrink.  The fields from `status` to `bytes` are for a shrink on hosts."""

    ok: bool
    message: str = ""
    narrative: str = ""
    folder: str = ""
    test: str = ""
    faults: Amount = 0
    faults_before: Amount = 0
    servers: Amount = 0
    status: Status | None = None
    guarantee: str = ""
    reruns: Amount = 0
    """Number of reruns of the original failing schedule."""
    reproduced: Amount = 0
    """Number of those reruns that violated the guarantee again."""
    case_runs: Amount = 0
    case_failures: Amount = 0
    """How many of the `case_runs` runs of the smallest case violated the guarantee."""
    run: str = ""
    """The folder of a failing run of the smallest case."""
    source: journal.RelativePath = ""
    """The folder of the run that was shrunk."""
    covered_by: str = ""
    """The group that was shrunk in its place."""
    complete: bool = False
    """Whether the search finished."""
    attempts: Amount = 0
    runs: Amount = 0
    took_s: Measure = 0.0
    bytes: Amount = 0
    """Disk space used. Like `attempts`, `runs` and `took_s`, it covers all attempts."""
    cases: list[ShrunkCase] = []
    """The smallest case for each violated guarantee, the worst first. Their paths are relative to the campaign.

    A simulated shrink has one.
    """


class ReproducedRun(NamedTuple):
    """A run with shortened timeouts whose unconfirmed violations also failed a run with normal timeouts."""

    target: str
    original: str
    """The target that has the normal timeouts."""
    codes: tuple[str, ...]
    """The codes of those violations."""


def groups_of(
    runs: Iterable[CampaignRun], follow_ups: Mapping[str, dict[str, dict[str, Any]]], removed: Collection[str]
) -> dict[GroupKey, FailureGroup]:
    """Groups the failed runs by their keys, and numbers the groups in the order of their first runs.

    Once there are `GROUPS_MAX` groups, runs with a new key are left out.

    Args:
        follow_ups: The results of each group's replay and shrink, by the group's id.
        removed: The ids of the runs whose folders were deleted.
    """
    groups: dict[GroupKey, FailureGroup] = {}
    for job, outcome, at, *_ in runs:
        if (failure := outcome.failure) is None:
            continue
        key = GroupKey.of(failure)
        if key not in groups:
            if len(groups) == GROUPS_MAX:
                continue
            name = f"g{len(groups) + 1}"
            group = FailureGroup(name, failure, job.target, job.servers, job.fault_set, at, worker=job.worker)
            group.follow_ups, group.first_job = follow_ups.get(name, {}), job.id
            groups[key] = group
        group = groups[key]
        group.runs += 1
        if failure.folder and job.id not in removed and len(group.folders) < FOLDERS_MAX:
            group.folders.append(failure.folder)
        _add_occurrence(group.occurrences.setdefault(job.target, Occurrences()), failure)
    return groups


def add_reproduced(groups: Iterable[FailureGroup], run: ReproducedRun) -> None:
    """Counts a run with shortened timeouts in the group of the failure that reproduced its violation."""
    alike = [
        group
        for group in groups
        if run.original in group.occurrences and group.occurrences[run.original].impact.keys() & run.codes
    ]
    if not alike:  # there are more groups than `GROUPS_MAX`
        return
    group = next((each for each in alike if each.failure.signature.code in run.codes), alike[0])
    group.runs += 1
    # The run's own report calls its violation unproven, so the examples are those with normal timeouts.
    examples = list(group.occurrences[run.original].notable)
    seen = group.occurrences.setdefault(run.target, Occurrences(notable=examples))
    seen.runs += 1
    add_counts(seen.impact, dict.fromkeys(run.codes, 1))
    if group.failure.signature.code not in run.codes:
        seen.without_first += 1


def _add_occurrence(seen: Occurrences, failure: Failure) -> None:
    """Counts a failed run and its violation codes in `seen`, the statistics of one failure group and target.

    The failure is also kept as an example if it is the first, or has a code that the earlier examples lack. Runs with
    and without a saved folder are compared separately.
    """
    seen.runs += 1
    add_counts(seen.impact, dict.fromkeys(failure.codes, 1))
    if failure.probe and failure.probe not in seen.probes:
        seen.probes.append(failure.probe)
    # A run without a folder must not hide a later one that can be opened.
    alike = [earlier for earlier in seen.notable if bool(earlier.folder) == bool(failure.folder)]
    if not alike or set(failure.codes).difference(*(earlier.codes for earlier in alike)):
        seen.notable.append(failure)
