"""The targets of faults in a lease test.

Targets about a leader select candidates, and targets about a quorum select servers of the lock service. If that is a
replicated database, only `sentinel` and `sentinels` select its coordinators.
"""

from __future__ import annotations

import random
from collections.abc import Sequence

from msgspec.structs import asdict, replace

from onethrone.nemesis.targets import CONTENDER, STORE, Choice, Chooser, ClusterView, TargetWord, pick_one

WORKING, WAITING, CANDIDATES = "working", "waiting", "candidates"
ALIASES = {"leader": WORKING, "elected": WORKING, "follower": WAITING}
"""The core's targets that stand for other targets in a lease test."""


class CandidateView(ClusterView, frozen=True):
    """What the controller knows about a lease test. `leader` is the lock service's leader.

    Attributes:
        candidates: The servers that compete for the lease. The other servers are the lock service.
        working: The candidates that are working as leader now, the most recent to start first.
        worked: Like `working`, but including the candidates that have stopped.
        waiting: The other candidates that are running and not paused, the longest waiting first.
    """

    candidates: tuple[str, ...] = ()
    working: tuple[str, ...] = ()
    worked: tuple[str, ...] = ()
    waiting: tuple[str, ...] = ()

    @classmethod
    def of(cls, view: ClusterView, **fields: tuple[str, ...]) -> CandidateView:
        """Returns `view` with these fields added."""
        return replace(cls(**asdict(view)), **fields)

    @property
    def holder(self) -> str | None:
        """The presumed lease holder: the working candidate that started most recently. None if none is working."""
        return next(iter(self.working), None)

    @property
    def contenders(self) -> tuple[str, ...]:
        return self.candidates

    @property
    def tested_leader(self) -> str | None:
        return self.holder

    @property
    def standbys(self) -> tuple[str, ...]:
        return self.waiting

    @property
    def contender_roles(self) -> dict[str, str]:
        return {host: WORKING if host in self.working else WAITING for host in self.candidates}

    @property
    def groups(self) -> dict[str, set[str]]:
        servers, candidates = set(self.servers), set(self.candidates)
        return {
            "all": servers,
            CANDIDATES: candidates,
            STORE: servers - candidates,
            "followers": candidates - {self.holder},
        }

    def alias(self, word: str) -> str:
        return ALIASES.get(word, word)

    def chooser(self, word: str) -> Chooser:
        own: dict[str, Chooser] = {"previous-leader": _previous_holder, "followers": _all_but_holder}
        return own.get(word) or super().chooser(word)

    def led_by(self, hosts: Sequence[str]) -> ClusterView:
        leader = next((host for host in hosts if host not in self.candidates), None)
        return replace(self, leader=leader, working=tuple(host for host in hosts if host in self.candidates)[:1])


def _of(view: ClusterView) -> CandidateView:
    # A schedule is checked against the limits before its targets are, so a run without a lease can get here.
    return view if isinstance(view, CandidateView) else CandidateView.of(view)


def working(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """The candidate that is working as leader. If there are several, the one that started most recently."""
    if hosts := _first(_of(view).working, candidates):
        return hosts, ""
    if hosts := _first(_of(view).worked, [host for host in candidates if host not in view.down]):
        return hosts, "no leader: picked the most recent leader"
    return pick_one(view, candidates, rng), "no leader: picked a random candidate"


def waiting(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """The running candidate that has waited longest for the lease."""
    if hosts := _first(_of(view).waiting, candidates):
        return hosts, ""
    others = [host for host in candidates if host != _of(view).holder]
    return pick_one(view, others, rng) if others else [], "no running candidate is waiting"


def all_candidates(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """Every candidate."""
    return list(candidates), ""


def _previous_holder(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """Picks the candidate that worked as leader before the current lease holder, or else a random candidate."""
    if hosts := _first(_of(view).worked, [host for host in candidates if host != _of(view).holder]):
        return hosts, ""
    return pick_one(view, candidates, rng), "no previous leader: picked a random candidate"


def _all_but_holder(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """Picks every candidate except the lease holder, including any others that are also working as leader."""
    return [host for host in candidates if host != _of(view).holder], ""


def _first(ranked: Sequence[str], candidates: Sequence[str]) -> list[str]:
    """Returns a list with the first host in `ranked` that is among `candidates`, or [] if there is none."""
    return [host for host in ranked if host in candidates][:1]


_NO_LEASE = "only applies to candidates that compete for a lease, and this system has none"
LEASE_TARGETS = {
    WORKING: TargetWord(working, CONTENDER, lambda view: _of(view).holder, needs_contenders=_NO_LEASE),
    WAITING: TargetWord(waiting, CONTENDER, is_any_one=True, needs_contenders=_NO_LEASE),
    CANDIDATES: TargetWord(all_candidates, CONTENDER, is_whole_role=True, needs_contenders=_NO_LEASE),
}
