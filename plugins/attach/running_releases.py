"""Uses the logs of servers that Onethrone did not install to detect releases that are too old to be supported.

    old = find("etcd1", lines, log_format, Etcd.OLDEST_RELEASES)
    old.warnings            # for a run that can go on
    old.explain(error)      # for one that cannot

The log is the one source that works when the server is too old to answer our questions.
`harness.systems.oldest_releases` has the rules.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from onethrone.harness import UsageError, joined
from onethrone.harness.systems import oldest_releases
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.systems import HostTime, LogFormat, OldestRelease, ProcessStarted, ServerNames

_MAY_NAME_RELEASE = re.compile(r"version|starting|\) \d+\.\d", re.IGNORECASE)
"""Matches the lines that may contain a version. Only these are parsed, because a long log takes seconds."""


class OldServer(NamedTuple):
    """A running server whose release is older than `oldest`."""

    name: str
    version: str
    oldest: OldestRelease

    @property
    def warnings(self) -> list[str]:
        """The warnings to print at the start of a run that continues with this server."""
        return oldest_releases.warnings([self.oldest], {self.oldest.product: self.version})

    def explain(self, error: UsageError) -> UsageError:
        """Returns the error with the old release added as its likely cause. The original remedy is kept as well."""
        problem = joined(": ", [error.texts["where"], error.texts["message"]])
        message = joined("\n", [self.oldest.describe(self.version), problem])
        remedy = joined("\n  ", [self.oldest.remedy, error.texts["remedy"]])
        return UsageError(message, where=self.name, remedy=remedy)


def find(name: str, lines: Iterable[str], log_format: LogFormat, declared: Sequence[OldestRelease]) -> OldServer | None:
    """Returns an `OldServer` if the log shows that the server last started with an unsupported release, or else None.

    The log's version is compared with the first entry of `declared`.
    """
    if not declared:
        return None
    version = logged_version(lines, log_format)
    return OldServer(name, version, declared[0]) if declared[0].excludes(version) else None


def logged_version(lines: Iterable[str], log_format: LogFormat) -> str:
    """Returns the last version that a server's log mentions, or "" if it mentions none."""
    version = ""
    for line in filter(_MAY_NAME_RELEASE.search, lines):
        record = parse_record(line)
        # A reader that has seen a start holds the next version back until the next start, so each line gets a new one.
        for report in log_format.reader("server").read(record, HostTime()):
            if isinstance(report, ProcessStarted):
                version = str(report.extra.get("version") or version)
            elif isinstance(report, ServerNames) and report.is_self:
                version = report.version or version
    return version
