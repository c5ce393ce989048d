"""Lets `onethrone bisect` search the releases of a candidate's client library."""

from __future__ import annotations

from onethrone.errors import UsageError
from onethrone.plugins.bisect.subject import BisectSubject
from onethrone.plugins.leases.runs.first_work import NoWorkReported
from onethrone.plugins.leases.systems.parts import traits_of
from onethrone.systems import Profile


class CandidateLibrary(BisectSubject):
    """The library with which the candidates hold their lease."""

    without_releases = 'Name its library with --pypi, or set version = "{version}" under [programs] in its system file.'
    raises_setup_errors = True

    def name(self, profile: Profile) -> str:
        """Returns the library whose release the setting `version` selects."""
        release = profile.settings.get("version")
        return next((name for name, used in traits_of(profile).libraries.items() if used == release), profile.name)

    def why_untestable(self, error: UsageError) -> str | None:
        """Skips a release with which no candidate ever works as leader."""
        return error.brief if isinstance(error, NoWorkReported) else None
