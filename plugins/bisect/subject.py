"""Says whose releases a bisection searches: the system's, unless the system's plug-in offers another subject."""

from __future__ import annotations

from onethrone.errors import UsageError
from onethrone.extension import offers_to
from onethrone.systems import Profile


class BisectSubject:
    """The software that has releases. An offer to `bisect` is named like the plug-in's kind of election."""

    without_releases = ""
    """What the user can do if no releases are known."""
    raises_setup_errors = False
    """If True, an error in a run's setup goes to `why_untestable`. Otherwise it only makes that run inconclusive."""

    def name(self, profile: Profile) -> str:
        """Returns the software's name."""
        return profile.name

    def why_untestable(self, error: UsageError) -> str | None:
        """Returns why a release is skipped after this error, or None if the error ends the bisection."""
        return None


def subject_of(profile: Profile) -> BisectSubject:
    """Returns the software whose releases are searched for this system."""
    load = offers_to("bisect").get(profile.election.name)
    offered = load() if load else None
    return offered if isinstance(offered, BisectSubject) else BisectSubject()
