"""A correct program never gets a finding about its lock, whatever other keys it keeps, and whatever the faults."""

from __future__ import annotations

import random

from onethrone.checker.loading import load_record, tabulate
from onethrone.plugins.leases.checker import mutual_exclusion
from tests.checker.lease_builder import LEASE_S, STEP_S
from tests.checker.lock_builder import LockHistoryBuilder

SEEDS = range(60)
TURNS = 7


class CorrectProgram:
    """Writes the history of candidates that only work while they hold the lock, or right after a pause."""

    def __init__(self, seed: int) -> None:
        rng = self.rng = random.Random(seed)
        self.builder = LockHistoryBuilder(is_sampled=rng.random() < 0.3)
        self.lock = rng.choice(["unique", "unique", "per host", "constant", "invisible"])
        self.heartbeat = rng.choice([None, "per process", "constant", "timestamp"])
        self.status = rng.choice([None, "per host", "constant", "timestamp"])
        self.announces, self.tells_expiry = rng.random() < 0.5, rng.random() < 0.5
        self.lives = {host: [[rng.uniform(0.5, 1), None]] for host in self.builder.candidates}
        self.ready_at = dict.fromkeys(self.builder.candidates, 1.0)
        now = 1.0
        for _ in range(TURNS):
            host = rng.choice(
                [host for host, at in self.ready_at.items() if at <= max(now, min(self.ready_at.values()))]
            )
            now = self.turn(host, max(now, self.ready_at[host])) + rng.choice([0.01, 0.3, 2])
        end = max(now, *self.ready_at.values()) + 1
        self.add_heartbeats(end)
        for number in range(rng.randrange(4)):
            since = rng.uniform(0.4, end - 0.5)
            self.builder.holds("n2", since, min(end, since + rng.uniform(1, 30)), "expired", f"cache {number}")
        self.builder.finish(end)

    def turn(self, host: str, begin: float) -> float:
        """Adds one tenure with its work, and returns when the lock is free again."""
        rng, builder = self.rng, self.builder
        first = begin + rng.uniform(0.02, 0.5)
        last = first + STEP_S * rng.choice([0, 1, 5, 40, 90])
        builder.works(host, first, last, lead=self.announces)
        ending = rng.choice(["release", "release", "stop", "kill", "isolate", "pause"])
        # The last renewal came up to a third of a lease before the fault.
        free_at, how = last + LEASE_S * rng.uniform(0.67, 1), "expired" if self.tells_expiry else "lost"
        if ending in ("release", "stop"):
            free_at, how = last + rng.uniform(0.001, 0.05), "released"
        if ending in ("stop", "kill"):
            down_at, up_at = last + 0.06, last + rng.uniform(0.5, 1.5 * LEASE_S)
            builder.kill(host, down_at, up_at)
            self.lives[host][-1][1] = down_at
            self.lives[host].append([up_at + 0.1, None])
            self.ready_at[host] = up_at + 0.2
        elif ending == "isolate":
            isolated_at = max(first, last - LEASE_S / 2)
            free_at = isolated_at + LEASE_S * rng.uniform(0.67, 1)
            self.ready_at[host] = free_at + rng.uniform(0.1, 5)
            builder.isolate(host, isolated_at, self.ready_at[host] - 0.05)
        elif ending == "pause":
            resumed = free_at + rng.uniform(0.1, 5)
            builder.pause(host, last + 0.01, resumed)
            builder.report_work(host, resumed + 0.05, resumed + 0.05 - last)
            self.ready_at[host] = resumed + 0.3
        if self.lock != "invisible":
            builder.holds(host, begin, free_at, how, name=self.name(self.lock, host, begin))
        if self.status:
            # A key that always comes and goes with the work cannot be told from a lock that we do not see.
            is_late = self.lock != "invisible" and rng.random() < 0.2
            since = first + (rng.uniform(0.1, 3) if is_late else 0.001)
            self.keep("status", self.status, host, since, min(free_at, last + 2), expires=how != "released")
        return free_at

    def name(self, kind: str, host: str, since: float) -> str:
        return {"constant": "1", "per host": host}.get(kind, f"{host} {since}")

    def keep(self, key: str, kind: str, host: str, since: float, until: float, *, expires: bool = True) -> None:
        """A candidate keeps writing a key, which then expires or is deleted."""
        while since < until:
            self.builder.change(since, key, self.name(kind, host, since), host)
            since += 3 if kind == "timestamp" else until
        self.builder.change(until, key, None, host, expires)

    def add_heartbeats(self, end: float) -> None:
        for host, lives in self.lives.items() if self.heartbeat else ():
            for since, until in lives:
                self.keep(f"heartbeat {host}", self.heartbeat, host, since, end if until is None else until + 0.4)


def check(seed: int):
    record = load_record(CorrectProgram(seed).builder.ops)
    return mutual_exclusion.check(tabulate(record, record.run))


def test_a_correct_program_gets_no_finding_about_its_lock():
    results = {seed: check(seed) for seed in SEEDS}
    wrong = {seed: one.message for seed, result in results.items() for one in result.findings if "lock" in one.code}
    assert wrong == {}
    assert sum("lock_grants" in result.stats for result in results.values()) > len(SEEDS) / 3
