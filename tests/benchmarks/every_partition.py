"""Simulates the built-in server under every partition that leaves a connected majority, lossy links and slow disks.

    python -m tests.benchmarks.every_partition                 all four groups, in about ten minutes
    python -m tests.benchmarks.every_partition slow-disk       one group

It prints each case that does not pass, and exits with 1 if there is any. `tests/harness/simulator/test_convergence.py`
runs a sample of the cases in CI.
"""

from __future__ import annotations

import argparse
import itertools
import random
import sys
from collections.abc import Iterator
from typing import NamedTuple

from onethrone.harness.simulator.run import simulate
from onethrone.harness.simulator.simulated_run import SimulatedRun, SimulatorSettings
from onethrone.nemesis.faults import CONVERGED, FaultSpec
from onethrone.nemesis.schedule import Schedule
from onethrone.node.protocol.events import Durable
from onethrone.node.protocol.server import Server

SIZES = (3, 4, 5)
START_S = 1.0
LENGTH_S = 15.0
"""Well beyond the failover deadline of 9 s, also after a restart."""
ONE_WAY_SAMPLE = 1000
LOSSY_SAMPLE = 2000
DELAY_STEP_MS = 50

Link = tuple[int, int]


class Case(NamedTuple):
    """Faults that begin together while `leader` leads. The seed picks the background noise."""

    servers: int
    leader: int
    faults: tuple[FaultSpec, ...]
    seed: int = 0

    def __str__(self):
        faults = "; ".join(f"{f.type} {f.shape or ''} {f.params or ''} {f.targets}" for f in self.faults)
        return f"{self.servers} servers, n{self.leader} leads, seed {self.seed}: {faults}"

    def run(self, server_class=Server) -> SimulatedRun:
        end_s = START_S + LENGTH_S
        schedule = Schedule(
            seed=self.seed,
            servers=self.servers,
            warm_up_s=START_S,
            majority_at_s=end_s,
            full_recovery_at_s=end_s + 1,
            duration_s=end_s + 3,
            until=CONVERGED,
            faults=self.faults,
        )
        return simulate(self.seed, schedule=schedule, server_class=with_first_leader(server_class, self.leader))


def with_first_leader(server_class: type[Server], leader: int) -> type[Server]:
    """Returns a server class in which `leader` starts one epoch ahead of the others, and so wins the first election."""

    class Favored(server_class):
        def recovered_epochs(self, durable: Durable):
            if self.sid == leader and durable.accepted_epoch == 0:
                return 1, 1
            return super().recovered_epochs(durable)

    return Favored


def has_connected_majority(servers: int, cuts: tuple[Link, ...]) -> bool:
    majorities = itertools.combinations(range(1, servers + 1), servers // 2 + 1)
    return any(not any(set(cut) <= set(majority) for cut in cuts) for majority in majorities)


def cut(shape: str, links: tuple[Link, ...]) -> tuple[FaultSpec, ...]:
    return tuple(FaultSpec(f"cut{a}{b}", "partition", START_S, LENGTH_S, f"n{a}, n{b}", shape) for a, b in links)


def restart(targets: str, down_s: float = 0.5) -> FaultSpec:
    return FaultSpec("restart", "kill", START_S, down_s, targets)


def two_way() -> Iterator[Case]:
    """Every set of cut links, with each server as the old leader, and with and without a restart of all servers."""
    for servers in SIZES:
        links = list(itertools.combinations(range(1, servers + 1), 2))
        for count in range(1, len(links) + 1):
            for cuts in itertools.combinations(links, count):
                if not has_connected_majority(servers, cuts):
                    continue
                for leader in range(1, servers + 1):
                    yield Case(servers, leader, cut("link", cuts))
                    yield Case(servers, leader, (*cut("link", cuts), restart("all")))


def one_way() -> Iterator[Case]:
    """Random sets of links that are cut in one direction or both."""
    rng = random.Random(0)
    found = 0
    while found < ONE_WAY_SAMPLE:
        servers = rng.choice(SIZES)
        directions = list(itertools.permutations(range(1, servers + 1), 2))
        cuts = tuple(rng.sample(directions, rng.randint(1, len(directions) // 2)))
        if has_connected_majority(servers, cuts):
            found += 1
            restarts = rng.choice(((), (restart("all"),)))
            yield Case(servers, rng.randint(1, servers), (*cut("one-way", cuts), *restarts))


def slow_disk() -> Iterator[Case]:
    """One server's syncs take up to three times initLimit longer: alone, or with a restart that causes an election."""
    settings = SimulatorSettings()
    for delay_ms in range(DELAY_STEP_MS, 3 * settings.init_limit * settings.tick_ms + 1, DELAY_STEP_MS):
        for servers in SIZES:
            # The slow server has the highest id, so it also wins elections in which it is not the old leader.
            slow = FaultSpec("slow", "disk-slow", START_S, LENGTH_S, f"n{servers}", params={"delay_ms": delay_ms})
            yield Case(servers, servers, (slow,))
            yield Case(servers, servers, (slow, restart("followers", 4.0)))
            yield Case(servers, servers, (slow, restart("all")))
            yield Case(servers, 1, (slow, restart("leader")))


def lossy() -> Iterator[Case]:
    """All links of the leader lose packets: too many for steady work, and too few for a clean failover."""
    rng = random.Random(0)
    for _ in range(LOSSY_SAMPLE):
        servers, params = rng.choice(SIZES), {"percent": rng.randint(15, 45)}
        loss = FaultSpec("loss", "loss", START_S, LENGTH_S, "leader", "isolate", params=params)
        yield Case(servers, rng.randint(1, servers), (loss,))


GROUPS = {"two-way": two_way, "one-way": one_way, "lossy": lossy, "slow-disk": slow_disk}


def cases(group: str) -> list[Case]:
    """Returns the cases of a group, each with a seed of its own."""
    return [case._replace(seed=seed) for seed, case in enumerate(GROUPS[group]())]


def problem_of(case: Case, run: SimulatedRun) -> str | None:
    """Returns why the run does not show that the servers converged and stayed safe in this case, or None."""
    established = (op for op in run.ops if op.f == "state" and op.value["established"])
    if (first := next(established).process) != f"n{case.leader}":
        return f"{first} was the first leader"
    if run.failures:
        return run.failures[0]
    # No packet tries to cross a cut between two followers, unless there is an election.
    had_no_effect = run.valid == "unknown" and {reason.code for reason in run.verdict.inconclusive} == {"no-fault"}
    return None if run.valid is True or had_no_effect else run.verdict.summary


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("groups", nargs="*", help=f"any of {', '.join(GROUPS)}")
    problems = 0
    for group in parser.parse_args().groups or GROUPS:
        passed, all_cases = 0, cases(group)
        for case in all_cases:
            if problem := problem_of(case, case.run()):
                problems += 1
                print(f"{group}: {case}\n    {problem}", flush=True)
            else:
                passed += 1
        print(f"{group}: {passed} of {len(all_cases)} cases passed", flush=True)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
