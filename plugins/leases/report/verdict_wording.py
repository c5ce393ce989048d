"""What the conclusion of a run says about candidates and their lock service."""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.checker.text.plural import plural
from onethrone.checker.verdict import Verdict
from onethrone.checker.violations.impact import impact_of
from onethrone.harness.report.wording import ReleaseOption, TerminalRow, VerdictWording
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.plugins.leases.checker.exits import CANDIDATE_CRASH
from onethrone.plugins.leases.checker.mutual_exclusion import WALL_CLOCK_ONLY
from onethrone.plugins.leases.checker.ownership import why_unchecked
from onethrone.plugins.leases.checker.run_part import libraries_of

_LONG_FAULT = "Run the test for longer, or use a shorter lease."
_STATE_LEASE = "Set the lease duration with --lease-time, or with `duration_s` under [lease]."

_EXPLANATIONS = {
    "no-leader-ever": (
        "No candidate ever worked as leader.",
        "Read the candidates' logs. The leader must print ACT while it works.",
    ),
    "no-long-fault": ("No fault lasted as long as the lease.", _LONG_FAULT),
    "lead-never-moved": (
        "The same candidate held the lease for the whole run.",
        "Check that the other candidates compete for the same lease, and that the lease is as short as you specified.",
    ),
    "no-store-failover": (
        "The lock service never failed over.",
        "Raise the time limit, and check that the lock service can promote a replica.",
    ),
    "lease-assumed": ("The verdict depends on the lease duration, which Onethrone had to guess.", _STATE_LEASE),
    "tenure-unclear": (
        "It is unclear whether a candidate gave up leadership while another candidate was leader.",
        "Print LEAD whenever a candidate becomes leader, or print a token with each ACT.",
    ),
    "token-unclear": (
        "A candidate took over with a lower fencing token, but may have acquired it much earlier.",
        "Print WANT whenever a candidate starts competing for the lease, and check where the tokens come from.",
    ),
    "uncertain": (
        "It is unclear whether a fault explains what the candidates did.",
        'Run the schedule again with one fault at a time, each with "after": "converged".',
    ),
    "late-work-report": (
        "A candidate's last ACT line arrived after another candidate had taken over.",
        "Check that it cannot work without the lease, even once or while it shuts down. If it cannot, print ACT more "
        "often, and flush each line.",
    ),
    "turns-unclear": ("The candidates may be taking turns.", "Print LEAD whenever a candidate becomes leader."),
    "too-few-work-reports": (
        "The candidates printed ACT too rarely to detect two leaders at once.",
        "Print ACT about five times a second, and do not print WANT or LEAD for a renewal.",
    ),
    "store-lost-data": (
        "The lock service lost data, which may explain the wrong fencing tokens.",
        "Do not restart the lock service during the run, or use one that persists its data.",
    ),
    "store-unavailable": (
        "The lock service was unavailable for a long time, and no fault explains it.",
        "Read the lock service's log.",
    ),
    "no-recovery": (
        "The run did not show that a candidate works as leader after the last fault.",
        "Run the test for longer.",
    ),
    "crashed": ("The lock service crashed, and no fault explains it.", "Read the end of its log, then repeat the run."),
}


def wording(verdict: Verdict) -> VerdictWording:
    """Words the advice in terms of candidates."""
    return VerdictWording(
        explanations=_EXPLANATIONS,
        rows=[*_exit_rows(verdict), *_clock_rows(verdict)],
        tested=list(_store_failovers(verdict)),
        untested=list(_untested_owners(verdict)),
        release_option=_release_option,
    )


def _untested_owners(verdict: Verdict) -> Iterator[tuple[int, str]]:
    """Yields a phrase for the row "Not tested" if the lock service was asked, but its lock was not identified."""
    for result in verdict.results:
        if why := why_unchecked(result):
            yield 25, f"work without the lock ({why})"


def _clock_rows(verdict: Verdict) -> Iterator[TerminalRow]:
    """Yields a row that says which clock was changed, if a reader could overrate the run's clock faults."""
    if any("wall_clock_faults" in result.stats for result in verdict.results):
        yield TerminalRow("Clocks", [f"Faults {WALL_CLOCK_ONLY}."], before="Not tested")


def _exit_rows(verdict: Verdict) -> Iterator[TerminalRow]:
    """Yields a row on the candidates that exited with an error soon after a fault, perhaps on purpose."""
    exits = [one for one in verdict.noted if one.code == CANDIDATE_CRASH.code and one.level == "statistic"]
    for impact in impact_of(exits, verdict.results, verdict.words):
        yield TerminalRow("Exits", [f"{impact.brief} Such exits are allowed."])


def _store_failovers(verdict: Verdict) -> Iterator[str]:
    """Yields the number of times that the lock service failed over."""
    if store_failovers := sum(result.stats.get("store_failovers", 0) for result in verdict.results):
        yield f"{plural(store_failovers, 'failover')} of the lock service"


def _release_option(timeline: Timeline, usual: ReleaseOption | None) -> ReleaseOption | None:
    """Selects the release of the candidates' library, if the run's version is that of a library."""
    is_library = timeline.run is not None and timeline.version in libraries_of(timeline.run).values()
    return ReleaseOption("--set", "version=") if is_library else usual
