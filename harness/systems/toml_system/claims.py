"""The table `[claims]` of a TOML system.

A promise that the file does not claim is reported, and not judged.  A file may claim a promise only if its other tables
provide what the checker needs to judge it.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from onethrone.checker.catalog import MEASURED_ONLY, PROMISE_NAMES
from onethrone.harness.common import toml
from onethrone.harness.common.toml import Problem
from onethrone.harness.systems.interface import PromiseClaim
from onethrone.harness.systems.toml_system import patterns
from onethrone.harness.systems.toml_system.tables import SystemFile

BOUNDED = ("convergence", "stepping-down")
"""Promises that are claimed with a bound."""
CLAIMABLE = ("unique-leader", "votes", "stored", "durability", "linearizable-reads", *BOUNDED)
"""Promises that patterns and clients provide enough information to judge."""
UNCLAIMED_ROUNDS = 3
"""The bound of an unclaimed promise, in multiples of `detect_s`.  It sets the length of a run's recovery phases."""


def claim_of(file: SystemFile, promise: str) -> PromiseClaim:
    """What the file claims about a promise, as a profile states it."""
    bound_s = UNCLAIMED_ROUNDS * file.detect_s
    if promise not in file.claims:
        why = (
            f"{file.name} does not claim it" if promise in CLAIMABLE else "a system file cannot provide the data for it"
        )
        return PromiseClaim(promise, "reported", bound_s, why=why)
    if promise not in BOUNDED:
        return PromiseClaim(promise)
    bound_s, formula = file.bound_s(promise) or bound_s, "as its file claims"
    if file.poll.command and file.log_patterns.keys() - {"error", "alias"}:  # a line of the log can void one answer
        bound_s, formula = bound_s + 2 * file.poll.every_s, f"{formula}, and the time of two polls"
    elif file.poll.command:
        bound_s, formula = bound_s + file.poll.every_s, f"{formula}, and the time between two polls"
    return PromiseClaim(promise, "within", bound_s, formula)


def problems(file: SystemFile) -> Iterator[Problem]:
    """What is wrong with the claims."""
    for promise, claim in file.claims.items():
        if promise in PROMISE_NAMES and promise not in CLAIMABLE:
            why = (
                "is never judged"
                if promise in MEASURED_ONLY
                else "needs a plug-in: patterns cannot provide the data to judge it"
            )
            yield Problem("claims", promise, why)
        elif promise not in CLAIMABLE:
            yield Problem("claims", promise, f"there is no such promise{toml.did_you_mean(promise, CLAIMABLE)}")
        elif promise in BOUNDED and not 0 < (file.bound_s(promise) or 0) <= 86_400:
            yield Problem("claims", promise, f'needs the longest time that it may take, as in "10s", not {claim!r}')
        elif promise not in BOUNDED and claim != "always":
            yield Problem("claims", promise, f'needs "always", not {claim!r}')
    yield from _unmet_needs(file)


def needs(file: SystemFile) -> dict[str, str]:
    """Each promise that a file may claim, with what this one lacks for that, or ""."""
    claims_all = msgspec.structs.replace(file, claims=dict.fromkeys(CLAIMABLE))
    return dict.fromkeys(CLAIMABLE, "") | {problem.key: problem.message for problem in _unmet_needs(claims_all)}


def _unmet_needs(file: SystemFile) -> Iterator[Problem]:
    has_epochs = any(patterns.captures(source, "epoch") for source in file.sources("leads", "no_leader", "epoch"))
    if "unique-leader" in file.claims and not has_epochs:
        yield Problem("claims", "unique-leader", "needs a group epoch in [patterns] leads, to show what a server leads")
    if "votes" in file.claims and not file.sources("votes"):
        yield Problem("claims", "votes", "needs [patterns] votes, to show them")
    comparable = (file.stored.epoch and has_epochs) or (file.stored.votes and file.sources("votes"))
    if "stored" in file.claims and not comparable:
        yield Problem("claims", "stored", "needs [stored] and [patterns] that both show epochs, or both show votes")
    for promise in ("durability", "linearizable-reads"):
        if promise in file.claims and file.clients is None:
            yield Problem("claims", promise, "needs [clients], to write and read values")
    for promise in BOUNDED:
        if promise in file.claims and not file.standing_leader:
            yield Problem("claims", promise, "needs a standing leader, and the file says standing_leader = false")
    if "stepping-down" in file.claims and not file.sources("no_leader", "steps_down"):
        yield Problem("claims", "stepping-down", "needs a pattern steps_down or no_leader, to show a leader giving up")
