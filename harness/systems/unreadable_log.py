"""The refusal of a log that is not understood.  A run on it would accuse the servers of our own deafness."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from onethrone.harness import UsageError

SAMPLE_MAX = 300
"""Maximum number of characters that are shown of a line."""

_ABOUT_ELECTIONS = re.compile(r"lead|follow|elect|primary|master|candidate", re.IGNORECASE)


class UnreadableLog(UsageError):
    """The logs of some servers never gave a state.  `samples` has a line of each by host, empty if the log has none."""

    def __init__(self, samples: Mapping[str, str], remedy: str) -> None:
        self.samples = dict(samples)
        super().__init__("\n".join(_problem(host, line) for host, line in samples.items()), remedy=remedy)


def sample_line(lines: Iterable[str]) -> str:
    """The line that best shows what was missed: the last one about an election, or else the last one."""
    texts = [line.strip() for line in lines if line.strip()]
    return next(filter(_ABOUT_ELECTIONS.search, reversed(texts)), texts[-1] if texts else "")


def _problem(host: str, line: str) -> str:
    if not line:
        return f"{host}: its server has reported nothing"
    printable = "".join(char if char.isprintable() else " " for char in line[:SAMPLE_MAX])
    return f"{host}: what its server reports is not understood, for example: {printable}"
