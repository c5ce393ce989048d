"""Recognizes a client that takes a timeout for a refusal.

`fail` means that a write certainly did not happen. After a timeout or a lost connection nobody knows, so the client
must answer `info`. If it answers `fail`, and the write is read later, the history shows a failed write that took
effect. The run still fails, because an application with that client would make the same mistake. But the finding points
at the client, and not at the servers.

>>> is_indefinite("<urlopen error timed out>"), is_indefinite("not the leader")
(True, False)
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from onethrone.checker.model.results import ViolationRecord

MARK: Final = "indefinite"
"""The key in `ViolationRecord.numbers` that marks a finding for which the client may be at fault."""
QUOTE_CHARS: Final = 80

_INDEFINITE = re.compile(
    r"time[d _-]*out|deadline|no (?:answer|response|reply)|empty reply|cancell?ed|interrupted|\bEOF|EOF\b|broken pipe"
    r"|connection\W?(?:\w+ )?(?:reset|lost|loss|closed|aborted)|(?:lost|closed) (?:the )?connection|hang up"
    r"|ECONNRESET|EPIPE|disconnected|\b50[24]\b|ambiguous|indeterminate|unknown (?:outcome|result)"
    r"|leader(?:ship)? (?:changed|lost)",
    re.IGNORECASE,
)


def is_indefinite(error: str | None) -> bool:
    """Returns True if the text of an error leaves open whether the request took effect, as a timeout does."""
    return bool(error and _INDEFINITE.search(error))


def blame_client(finding: ViolationRecord, errors: Sequence[str | None]) -> None:
    """Blames the client for failed writes that took effect, if all `errors` leave the outcome open, like timeouts.

    It marks the finding in place, and sets its advice. With any other error, it changes nothing.
    """
    if not all(map(is_indefinite, errors)):
        return
    finding.numbers = finding.numbers | {MARK: 1}
    finding.advice = (
        f"Fix the client: it answered `fail` for {str(errors[0])[:QUOTE_CHARS]!r}. "
        "A timeout or a lost connection must be `info`, because the write may still take effect"
    )
