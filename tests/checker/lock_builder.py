"""Builds short histories in which the lock service says who holds its locks.

builder = LockHistoryBuilder()                 # Redis on n1, the candidates n2, n3, n4, and a lease of 10 s
builder.holds("n2", 1, 20)                     # n2 takes the key "leader", and releases it at 20 s
builder.works("n2", 1.1, 19.9, lead=True)
verdict = builder.finish(60).check(tmp_path)   # `finish` writes the `locks` ops, as a proxy would
"""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from tests.checker.lease_builder import LeaseHistoryBuilder

LOOK_S = 0.25
"""Seconds between two looks at the lock service."""
QUIET_S = 5
"""Seconds between two ops without changes."""


class LockHistoryBuilder(LeaseHistoryBuilder):
    """With `is_sampled`, the proxy holds no reply back. Other keywords replace terms of the lease."""

    def __init__(self, *, is_sampled: bool = False, **terms: Any) -> None:
        super().__init__(**{"store": "redis"} | terms)
        self.is_sampled = is_sampled
        self.outages: list[tuple[float, float]] = []
        """When the lock service does not answer."""
        self._changes: dict[float, list[tuple[str, str | None, str | None, bool]]] = defaultdict(list)

    def change(self, at: float, key: str, owner: str | None, by: str | None = None, expired: bool = False) -> None:
        """A key gets a new owner or none, `by` a candidate's request or by itself."""
        self._changes[round(at, 6)].append((key, owner, by, expired))

    def holds(
        self,
        host: str,
        begin: float,
        end: float | None = None,
        how: str = "released",
        key: str = "leader",
        name: str = "",
    ) -> None:
        """A tenure, which is "released", "expired" or "lost" at its end."""
        self.change(begin, key, name or f"{host}-{begin}", host)
        if end is not None:
            self.change(end, key, None, host if how == "released" else None, how == "expired")

    def leads(self, host: str, begin: float, end: float, **tenure: Any) -> None:
        """A tenure with announced work, from 0.1 s after its beginning until 0.1 s before its release."""
        self.holds(host, begin, end, **tenure)
        self.works(host, begin + 0.1, end - 0.1, lead=True)

    def finish(self, at: float, answers_until: float | None = None, **fields: Any) -> LockHistoryBuilder:
        """Writes the `locks` ops, and ends the run."""
        until = at if answers_until is None else answers_until
        last = 0.0
        pending: list[tuple[str, str | None, str | None, bool]] = []
        for time in sorted({0.3, until, *range(QUIET_S, int(until), QUIET_S), *self._changes}):
            pending += self._changes.get(time, [])
            if time > until or any(begin < time < end for begin, end in self.outages):
                continue
            is_blind = any(last <= begin < time for begin, _ in self.outages)
            is_given_up = any(owner is None and not expired for _, owner, _, expired in pending)
            held_back = {by for _, _, by, _ in pending if by and is_given_up and not self.is_sampled}
            value = {
                "changes": {key: owner for key, owner, _, _ in pending},
                "window_ns": round(1e9 * (time - last if is_blind else min(LOOK_S, time - last))),
                "expired": [key for key, _, _, expired in pending if expired],
                "replies_to": sorted(held_back),
                "is_sampled": self.is_sampled or is_blind,
            }
            self.add("n1", "info", "locks", value, at=time)
            last, pending = time, []
        super().finish(at, **fields)
        return self
