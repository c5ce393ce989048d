"""The order of a campaign's failures: what the reader does not know yet comes first.

    1  no leader was elected      new since the last campaign
    2  writes were lost           the last campaign had it too
    3  writes were lost           looks like a known bug
    4  two leaders                a planted bug
    5  two leaders                the plan expects it

Among equals, the worst impact comes first. The headline, every output and the queue of shrinks follow this order.
"""

from __future__ import annotations

from typing import NamedTuple

from onethrone.checker import catalog
from onethrone.harness.campaign.jobs.outcome import Failure


class Familiarity(NamedTuple):
    """The reasons why a failure is no news. As a sort key, it puts a new failure first."""

    is_expected: bool
    is_planted: bool
    is_known_bug: bool
    is_still_failing: bool

    @property
    def label(self) -> str:
        """The strongest of these reasons in a word or two, or "New" if there is none."""
        if self.is_expected:
            return "Expected"
        if self.is_planted:
            return "Planted bug"
        if self.is_known_bug:
            return "Known bug"
        return "Still failing" if self.is_still_failing else "New"


def familiarity(failure: Failure, *, is_still_failing: bool = False) -> Familiarity:
    """Returns why a failed run is no news. `is_still_failing` says whether the last campaign had the same failure."""
    is_known_bug = known_bug(failure) is not None
    return Familiarity(failure.signature.expected, bool(failure.signature.bug), is_known_bug, is_still_failing)


def known_bug(failure: Failure) -> str | None:
    """Returns the title of the known bug that explains the run's worst violation, or None.

    A bug that explains only a lesser violation must not hide the worst.
    """
    return failure.known_title if failure.known_guarantee == _worst_guarantee(failure) else None


def badness(failure: Failure) -> tuple[int, ...]:
    """Returns a sort key that puts the failure with the worst impact first."""
    return catalog.impact_rank(_worst_guarantee(failure), worst_code(failure))


def worst_code(failure: Failure) -> str:
    """Returns the code of a failed run's worst violation, or of its first violation if no impact was recorded."""
    return failure.codes[0] if failure.codes else failure.signature.code


def _worst_guarantee(failure: Failure) -> str:
    """Returns the guarantee of a failed run's worst violation."""
    return failure.guarantee_of(worst_code(failure)) or failure.signature.guarantee
