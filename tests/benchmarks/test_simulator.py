"""Whether memory stays flat, and what an election costs as the ensemble grows."""

from __future__ import annotations

import gc
import statistics
import time
from pathlib import Path

import pytest

from onethrone.harness.simulator.clock import SECOND
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.run import simulate
from tests.support.simulated import Ensemble

MEMORY_SEEDS = 300
GROWTH_MAX_MB = 4.0

SIZES = (3, 5, 7, 9, 15, 25, 35, 51)
ELECTIONS = 3


@pytest.mark.benchmark
@pytest.mark.timeout(900)
def test_memory_stays_flat_over_hundreds_of_seeds() -> None:
    def megabytes() -> float:
        gc.collect()
        return int(Path("/proc/self/statm").read_text().split()[1]) * 4096 / 1e6

    for seed in range(40):
        simulate(seed)
    samples_mb = [megabytes()]
    for seed in range(40, 40 + MEMORY_SEEDS):
        simulate(seed)
        if seed % 50 == 39:
            samples_mb.append(megabytes())
    print(
        f"\nresident memory over {MEMORY_SEEDS} seeds, every 50: " + ", ".join(f"{mb:.1f}" for mb in samples_mb) + " MB"
    )
    assert max(samples_mb) - samples_mb[0] < GROWTH_MAX_MB


@pytest.mark.benchmark
@pytest.mark.timeout(900)
def test_what_an_election_costs_against_the_size_of_the_ensemble() -> None:
    print("\nservers  messages  per pair  until a leader serves (ms)  until all follow (ms)  core time (ms)")
    messages_of, served_of = {}, {}
    for size in SIZES:
        messages, served, followed, core = [], [], [], []
        for seed in range(ELECTIONS):
            ensemble = Ensemble(size, SimulationParameters(delay=500_000), seed)
            leader = ensemble.settle()
            ensemble.run(1)
            before, killed_at, started_at = ensemble.world.network.messages, ensemble.world.now, time.process_time()
            ensemble.world.kill(ensemble.process(leader))
            survivors = [name for name in ensemble.world.hosts if name != leader]
            ensemble.until(lambda e=ensemble, k=killed_at: any(  # type: ignore[misc]
                at > k and f == "state" and value["role"] == "LEADING" and value["phase"] == "broadcast"
                for at, _, f, value in e.reports[-200:]
            ))  # fmt: skip
            served.append((ensemble.world.now - killed_at) / SECOND * 1000)
            ensemble.until(lambda e=ensemble, names=survivors: e.observer.converged(names))  # type: ignore[misc]
            followed.append((ensemble.world.now - killed_at) / SECOND * 1000)
            messages.append(ensemble.world.network.messages - before)
            core.append((time.process_time() - started_at) * 1000)
        messages_of[size], served_of[size] = statistics.median(messages), statistics.median(served)
        pairs = size * (size - 1)
        print(
            f"{size:7d}  {messages_of[size]:8.0f}  {messages_of[size] / pairs:8.1f}  {served_of[size]:26.0f}"
            f"  {statistics.median(followed):21.0f}  {statistics.median(core):14.0f}"
        )
    # Everybody tells everybody, a bounded number of times; and time does not grow with the ensemble, but for the waits.
    per_pair = {size: count / (size * (size - 1)) for size, count in messages_of.items()}
    assert per_pair[51] < 3 * per_pair[5]
    assert served_of[51] < 3 * served_of[5]
