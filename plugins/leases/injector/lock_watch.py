"""Asks a lock service who holds its locks, and reports each change as a `locks` op (checker/ops.md).

A proxy calls `before_reply` for whatever the lock service sends to a candidate. So each change is on record before a
candidate can know of it:

    candidate   -- release -->                                <-- "done" --   ACT
    proxy                      <-- "done" --   ask   report   wait
    history                                          the lock is free         a unit of work without the lock

The rules:

1.  A reply waits for a lookup that began after the reply arrived, but only briefly, or the watch would be a fault. If
    a reply passes without one, the next op says that the answers were only samples.
2.  When a lock was given up, replies wait a little longer. That orders the change before the candidate's next line,
    although the two are timed on different hosts.
3.  Locks also expire in silence, so the watch asks at regular intervals too, and when a lock is due to expire.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
import math
import time
from typing import Any, Callable, NamedTuple

from onethrone.plugins.leases.injector.lookups.interface import Lookup, Owner, TooManyKeys

LOOKUPS_PER_LEASE, PERIOD_MIN_S, PERIOD_MAX_S = 10, 0.1, 1.0
LOOKUP_S = 2.0
"""The timeout of a lookup."""
RETRY_S = 0.05
"""Seconds between two attempts while the lock service does not answer, if a proxy has to learn that it is back."""
REPLY_WAIT_S = 0.1
"""The longest time for which a reply waits for its lookup."""
RELEASE_WAIT_S = 0.05
"""How long replies wait after a lock was given up. A candidate's output is read every 0.02 s."""
RELEASE_WAITS_PER_S = 4
"""A program that keeps rewriting some other key must not have all its replies delayed."""
REPORT_EVERY_NS = 5 * 10**9
"""The longest time without an op, so that a check during the run knows that nothing has changed."""

Report = Callable[[dict[str, Any], int], None]
"""Records the value of a `locks` op, at this `time.monotonic_ns`."""


class _WaitingReply(NamedTuple):
    candidate: str
    may_pass: asyncio.Event


class LockWatch:
    """Follows the locks on one server. All methods belong to the event loop in which it was created.

    Attributes:
        sees_replies: Whether a proxy calls `before_reply` for everything that the server sends to candidates.
        has_answered: Set once a lookup has succeeded.
        problem: Why the watch has given up, or None.
    """

    def __init__(self, lookup: Lookup, lease_s: float, report: Report) -> None:
        self._lookup, self._report = lookup, report
        self._period_s = min(max(PERIOD_MIN_S, lease_s / LOOKUPS_PER_LEASE), PERIOD_MAX_S)
        self.sees_replies = False
        self.has_answered = asyncio.Event()
        self.problem: str | None = None
        self._owners: dict[str, str] = {}
        self._expires_ns: dict[str, int] = {}
        """By when each lock has certainly expired, unless it is renewed."""
        self._asked_ns = time.monotonic_ns()
        """When the last successful lookup began."""
        self._report_due_ns = 0
        self._is_answering = False
        self._has_missed_reply = False
        self._waiting: list[_WaitingReply] = []
        self._is_wanted = asyncio.Event()
        self._release_waits: collections.deque[float] = collections.deque([-math.inf], RELEASE_WAITS_PER_S)
        """When the latest waits after a release end, by `time.monotonic`."""

    async def run(self) -> None:
        """Asks until it is canceled, or until the server has too many keys."""
        try:
            while True:
                self._is_wanted.clear()
                await self._ask()
                await _wait(self._is_wanted, self._pause_s())
        except TooManyKeys as error:
            self.problem = str(error) or "the lock service has too many keys"
        finally:
            self._is_answering = False
            self._lookup.close()

    async def before_reply(self, candidate: str) -> None:
        """Returns when the reply that has just arrived for this candidate may be passed on."""
        if not self._is_answering:
            self._has_missed_reply = True
            return
        reply = _WaitingReply(candidate, asyncio.Event())
        self._waiting.append(reply)
        self._is_wanted.set()
        await _wait(reply.may_pass, REPLY_WAIT_S)
        if reply in self._waiting:
            self._waiting.remove(reply)
            self._has_missed_reply = True
        if (wait_s := self._release_waits[-1] - time.monotonic()) > 0:
            await asyncio.sleep(wait_s)

    async def report_now(self) -> None:
        """Asks once more, and reports the answer even if nothing has changed."""
        self._report_due_ns = 0
        await self.before_reply("")

    def _pause_s(self) -> float:
        """Returns how long to wait before asking again, unless a reply arrives."""
        if not self._is_answering:
            return RETRY_S if self.sees_replies else self._period_s
        now_ns = time.monotonic_ns()
        expiries_s = [(expires_ns - now_ns) / 1e9 for expires_ns in self._expires_ns.values() if expires_ns > now_ns]
        return max(RETRY_S, min([self._period_s, *expiries_s]))

    async def _ask(self) -> None:
        """Does one lookup, and lets the replies pass that were waiting for it."""
        replies, asked_ns = list(self._waiting), time.monotonic_ns()
        try:
            owners = await asyncio.wait_for(self._lookup.owners(), LOOKUP_S)
        except (OSError, EOFError, asyncio.TimeoutError):
            self._lookup.close()
            self._is_answering, self._has_missed_reply = False, True
        else:
            self._compare(owners, asked_ns)
            self._is_answering = True
            self.has_answered.set()
        for reply in replies:
            reply.may_pass.set()
            if reply in self._waiting:
                self._waiting.remove(reply)

    def _compare(self, owners: dict[str, Owner], asked_ns: int) -> None:
        """Reports how the answer to a lookup that began at `asked_ns` differs from the previous answer."""
        now_ns = time.monotonic_ns()
        names = {key: owner.name for key, owner in owners.items()}
        changes = {key: names.get(key) for key in {**self._owners, **names} if names.get(key) != self._owners.get(key)}
        ended = [key for key in changes if key in self._owners]
        expired = [key for key in ended if self._expires_ns.get(key, math.inf) <= asked_ns]
        is_sampled = self._has_missed_reply or not self.sees_replies
        # A missed reply is reported at once, so that it casts doubt on this interval only.
        if changes or now_ns >= self._report_due_ns or (self._has_missed_reply and self.sees_replies):
            value: dict[str, Any] = {"changes": changes, "window_ns": now_ns - self._asked_ns, "expired": expired}
            value["replies_to"] = self._delay_replies() if len(ended) > len(expired) else []
            value["is_sampled"] = is_sampled
            self._report({name: field for name, field in value.items() if field}, now_ns)
            self._report_due_ns = now_ns + REPORT_EVERY_NS
        self._owners, self._asked_ns, self._has_missed_reply = names, asked_ns, False
        self._expires_ns = {
            key: now_ns + round(owner.expires_in_s * 1e9)
            for key, owner in owners.items()
            if owner.expires_in_s is not None
        }

    def _delay_replies(self) -> list[str]:
        """Makes the waiting replies wait for `RELEASE_WAIT_S` more, and returns the candidates that they are for."""
        candidates = sorted({reply.candidate for reply in self._waiting if reply.candidate})
        now, waits = time.monotonic(), self._release_waits
        if not candidates or (len(waits) == RELEASE_WAITS_PER_S and now - waits[0] < 1):
            return []
        waits.append(now + RELEASE_WAIT_S)
        return candidates


async def _wait(event: asyncio.Event, timeout_s: float) -> None:
    """Waits until the event is set, or the time is up."""
    with contextlib.suppress(asyncio.TimeoutError):
        await asyncio.wait_for(event.wait(), timeout_s)
